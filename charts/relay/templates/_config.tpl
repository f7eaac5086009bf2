{{- define "relay.mount" -}}/run/relay{{- end }}

{{- /* Returns "secrets NAME KEY" for a secretKeyRef, "configmaps NAME KEY" for a configMapKeyRef, and otherwise an empty string. */ -}}
{{- define "relay.reference" -}}
{{- if kindIs "map" . -}}
{{- with .secretKeyRef }}secrets {{ .name }} {{ .key }}{{ end -}}
{{- with .configMapKeyRef }}configmaps {{ .name }} {{ .key }}{{ end -}}
{{- end -}}
{{- end }}

{{- /* Returns {"it": VALUE} as JSON, with every reference replaced by its mount path. Argument: dict "key" KEY "value" VALUE. */ -}}
{{- define "relay.resolved" -}}
{{- $value := .value -}}
{{- $reference := include "relay.reference" $value -}}
{{- if $reference -}}
  {{- $path := printf "%s/%s" (include "relay.mount" .) ($reference | replace " " "/") -}}
  {{- $value = ternary $path (dict "file" $path) (hasSuffix "_file" .key) -}}
{{- else if kindIs "map" $value -}}
  {{- $resolved := dict -}}
  {{- range $key, $each := $value -}}
    {{- $_ := set $resolved $key (include "relay.resolved" (dict "key" $key "value" $each) | fromJson).it -}}
  {{- end -}}
  {{- $value = $resolved -}}
{{- else if kindIs "slice" $value -}}
  {{- $resolved := list -}}
  {{- range $value -}}
    {{- $resolved = append $resolved (include "relay.resolved" (dict "key" "" "value" .) | fromJson).it -}}
  {{- end -}}
  {{- $value = $resolved -}}
{{- end -}}
{{- dict "it" $value | toJson -}}
{{- end }}

{{- /* Lists the Secret and ConfigMap references in a value, one per line. */ -}}
{{- define "relay.references" -}}
{{- $reference := include "relay.reference" . -}}
{{- if $reference }}{{ $reference }}{{ "\n" }}
{{- else if or (kindIs "map" .) (kindIs "slice" .) -}}
{{- range . }}{{ include "relay.references" . }}{{ end -}}
{{- end -}}
{{- end }}

{{- /* Converts a number or a duration such as 1m30s to seconds. The values schema has already validated the format. */ -}}
{{- define "relay.seconds" -}}
{{- if kindIs "string" . -}}
  {{- $units := dict "ms" 0.001 "s" 1 "m" 60 "h" 3600 "d" 86400 "w" 604800 -}}
  {{- $seconds := 0.0 -}}
  {{- range regexFindAll "[0-9.]+[^a-z]?[a-z]+" . -1 -}}
    {{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" . | float64) (get $units (regexFind "ms|[a-z]" .))) -}}
  {{- end -}}
  {{- $seconds -}}
{{- else -}}
  {{- . -}}
{{- end -}}
{{- end }}

{{- define "relay.drainSeconds" -}}
{{- $replica := default dict (.Values.config).replica -}}
{{- hasKey $replica "drain_s" | ternary $replica.drain_s 25 | include "relay.seconds" -}}
{{- end }}

{{- /* Non-empty if the grace period is set and drain_s is not. The relay then derives drain_s from the grace period. */ -}}
{{- define "relay.drainFollows" -}}
{{- if and .Values.terminationGracePeriodSeconds (not (hasKey (default dict (.Values.config).replica) "drain_s")) -}}yes{{- end -}}
{{- end }}

{{- /* After draining, a replica needs up to 10 s to save delivery outcomes and close its connections. */ -}}
{{- define "relay.graceSeconds" -}}
{{- $drain := include "relay.drainSeconds" . | float64 -}}
{{- $grace := default (add (ceil $drain) 15) .Values.terminationGracePeriodSeconds | int -}}
{{- if and (not (include "relay.drainFollows" .)) (lt ($grace | float64) (addf $drain 10)) -}}
  {{- fail (printf "terminationGracePeriodSeconds is %d s, but must be at least %v s: config.replica.drain_s (%v s) plus 10 s to save delivery outcomes and close connections. Raise it, lower drain_s, or leave terminationGracePeriodSeconds empty" $grace (addf $drain 10) $drain) -}}
{{- end -}}
{{- $grace -}}
{{- end }}

{{- /* Returns relay.yaml as JSON, before references are replaced with mount paths. */ -}}
{{- define "relay.stated" -}}
{{- $stated := deepCopy (default dict .Values.config) -}}
{{- $database := default dict $stated.database -}}
{{- include "relay.oneOrSeveral" . -}}
{{- if include "relay.several" . -}}
  {{- $_ := set $stated "databases" .Values.databases -}}
{{- else if and .Values.database.existingSecret $database.dsn -}}
  {{- fail "database.existingSecret and config.database.dsn are both set; keep one of them" -}}
{{- else if .Values.database.existingSecret -}}
  {{- $_ := set $database "dsn" (dict "secretKeyRef" (dict "name" .Values.database.existingSecret "key" .Values.database.key)) -}}
{{- else if not $database.dsn -}}
  {{- fail "no database: set database.existingSecret to the name of a Secret with the connection string, or set config.database.dsn or databases" -}}
{{- end -}}
{{- $replica := default dict $stated.replica -}}
{{- $_ := set $replica "termination_grace_s" (include "relay.graceSeconds" . | int) -}}
{{- $_ := set $stated "database" $database -}}
{{- $_ := set $stated "replica" $replica -}}
{{- $_ := set $stated "destinations" (default dict .Values.destinations) -}}
{{- with $stated.endpoints -}}
  {{- if not (and .keys .topics) -}}
    {{- fail "config.endpoints needs keys and topics: store an encryption key from `openssl rand -base64 32` in a Secret, and list the topics that customers may receive" -}}
  {{- end -}}
{{- end -}}
{{- include "relay.deadlines" (merge (dict "drainFollows" (include "relay.drainFollows" .)) $stated) -}}
{{- $stated | toJson -}}
{{- end }}

{{- /* Fails if an attempt can outlast the drain or the lease. If drain_s is unset, it is derived from the grace period. */ -}}
{{- define "relay.deadlines" -}}
{{- $limits := dict "drain_s" (get .replica "drain_s" | default 25) "lease_s" (get .replica "lease_s" | default 60) -}}
{{- if .drainFollows -}}
  {{- $_ := unset $limits "drain_s" -}}
{{- end -}}
{{- $inherited := get (default dict .defaults) "deadline_s" | default 15 -}}
{{- $deadlines := dict "config.defaults" $inherited -}}
{{- range $name, $each := .destinations -}}
  {{- $_ := set $deadlines (printf "destinations.%s" $name) (get (default dict $each) "deadline_s" | default $inherited) -}}
{{- end -}}
{{- with .endpoints -}}
  {{- $_ := set $deadlines "config.endpoints" (.deadline_s | default 15) -}}
{{- end -}}
{{- range $limit, $written := $limits -}}
  {{- $seconds := include "relay.seconds" $written | float64 -}}
  {{- range $place, $written := $deadlines -}}
    {{- $deadline := include "relay.seconds" $written | float64 -}}
    {{- if ge (addf $deadline 5) $seconds -}}
      {{- fail (printf "%s.deadline_s is %v s, but must be less than %v s: config.replica.%s (%v s) minus 5 s. Lower it, or raise %s" $place $deadline (subf $seconds 5) $limit $seconds $limit) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /* Returns relay.yaml. The default wake URL is in this file, so that RELAY_WEB_WAKE_URL overrides it even from `extraEnvFrom`. */ -}}
{{- define "relay.yaml" -}}
{{- $stated := include "relay.stated" . | fromJson -}}
{{- with include "relay.wakeUrl" . }}{{ $_ := set $stated.web "wake_url" . }}{{ end -}}
{{ (include "relay.resolved" (dict "key" "" "value" $stated) | fromJson).it | toYaml }}
{{- end }}

{{- /*
Projected volume sources for the Secret and ConfigMap keys that a pod needs. Argument: dict "root" $ "owner" BOOL "reads" [SETTING].

"reads" lists the settings whose Secrets the pod's command uses besides the database's, such as "destinations" or
"web.wake_token". Without "reads", the pod gets every Secret. The other settings stay in the pod's configuration, because
RELAY_* variables in `extraEnv` may depend on them, and the relay reports a missing file only if a command needs it.

The login of the captured tables' owner is the exception: a pod gets it only if "reads" lists "capture_dsn".

Every pod gets `extraFiles` and all ConfigMaps, because a connection string may name any of those files.
*/ -}}
{{- define "relay.sources" -}}
{{- $root := .root -}}
{{- if .owner }}{{ $root = dict "Values" (include "relay.ownerValues" .root | fromJson) }}{{ end -}}
{{- $stated := include "relay.stated" $root | fromJson -}}
{{- $tableOwners := list -}}
{{- $databases := default dict $stated.databases -}}
{{- range $section := concat (list $stated.database $databases.listed) (values (default dict $databases.named)) | compact -}}
  {{- $tableOwners = concat $tableOwners (list $section.capture_dsn $section.base_capture_dsn) -}}
  {{- $_ := unset (unset $section "capture_dsn") "base_capture_dsn" -}}
{{- end -}}
{{- $needed := list $stated -}}
{{- if hasKey . "reads" -}}
  {{- /* RELAY_DATABASE_DSN replaces the relay's connection string with the owner's. */ -}}
  {{- $database := ternary (omit $stated.database "dsn") $stated.database (not (empty (and .owner $root.Values.migrate.existingSecret))) -}}
  {{- $needed = list $database $stated.databases -}}
  {{- range .reads -}}
    {{- $value := $stated -}}
    {{- range splitList "." . }}{{ $value = get (default dict $value) . }}{{ end -}}
    {{- $needed = append $needed (ternary $tableOwners $value (eq . "capture_dsn")) -}}
  {{- end -}}
{{- end -}}
{{- $references := include "relay.references" (append $needed $root.Values.extraFiles) | splitList "\n" -}}
{{- range include "relay.references" $stated | splitList "\n" -}}
  {{- if hasPrefix "configmaps " . }}{{ $references = append $references . }}{{ end -}}
{{- end -}}
{{- $sources := list -}}
{{- range $references | compact | uniq | sortAlpha -}}
  {{- $words := splitList " " . -}}
  {{- $items := list (dict "key" (last $words) "path" (join "/" $words)) -}}
  {{- $kind := ternary "secret" "configMap" (eq (first $words) "secrets") -}}
  {{- $sources = append $sources (dict $kind (dict "name" (index $words 1) "items" $items)) -}}
{{- end -}}
{{- if $sources }}{{ toYaml $sources }}{{ end -}}
{{- end }}
