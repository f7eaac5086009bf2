{{- /* Non-empty if the release serves multiple databases. */ -}}
{{- define "relay.several" -}}
{{- if or (.Values.databases).named (.Values.databases).listed }}true{{ end -}}
{{- end }}

{{- /* Non-empty if databases can sleep and the Service accepts wake requests. */ -}}
{{- define "relay.wakes" -}}
{{- if and ((.Values.config).database).sleep_after_s ((.Values.config).web).wake_token .Values.service.enabled }}true{{ end -}}
{{- end }}

{{- /* Default URL for wake requests from the release's own pods. Empty if wake requests are not in use or the values set a URL. */ -}}
{{- define "relay.wakeUrl" -}}
{{- if and (include "relay.wakes" .) (not ((.Values.config).web).wake_url) -}}
http://{{ include "relay.fullname" . }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port | int }}
{{- end -}}
{{- end }}

{{- /* Fails if single-database and multi-database values are mixed. */ -}}
{{- define "relay.oneOrSeveral" -}}
{{- $values := .Values -}}
{{- $common := default dict ($values.config).database -}}
{{- if include "relay.several" . -}}
  {{- range $key, $value := dict "database.existingSecret" $values.database.existingSecret "config.database.dsn" $common.dsn "config.database.listen_dsn" $common.listen_dsn "config.database.capture_dsn" $common.capture_dsn -}}
    {{- if $value }}{{ fail (printf "%s is for a single database, but databases is set too; move it to databases.named" $key) }}{{ end -}}
  {{- end -}}
  {{- if $values.migrate.existingSecret -}}
    {{- fail "migrate.existingSecret is for a single database, but databases is set too; move it to migrate.databases" -}}
  {{- end -}}
  {{- if ($values.migrate.database).dsn -}}
    {{- fail "migrate.database.dsn is for a single database, but databases is set too; move it to migrate.databases" -}}
  {{- end -}}
  {{- if and $values.autoscaling.enabled ($values.autoscaling.keda).enabled -}}
    {{- fail "autoscaling.keda queries a single database, but databases is set; scale by CPU, or by the metric relay_backlog_age_seconds in autoscaling.metrics" -}}
  {{- end -}}
  {{- $tested := ($values.test).database -}}
  {{- if and $tested (not $values.databases.listed) (not (hasKey $values.databases.named $tested)) -}}
    {{- fail (printf "test.database is %s, which is not defined in databases.named" $tested) -}}
  {{- end -}}
{{- else -}}
  {{- if and ($values.migrate.database).dsn $values.migrate.existingSecret -}}
    {{- fail "migrate.existingSecret and migrate.database.dsn are both set; keep one of them" -}}
  {{- end -}}
  {{- range $key, $value := dict "migrate.databases" $values.migrate.databases "setup.skipUnreachable" $values.setup.skipUnreachable "test.database" ($values.test).database -}}
    {{- if $value }}{{ fail (printf "%s applies only to multiple databases, but databases is not set; remove it" $key) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{- /* Non-empty if the schema owner has separate credentials. */ -}}
{{- define "relay.hasOwner" -}}
{{- if or .Values.migrate.existingSecret .Values.migrate.database .Values.migrate.databases }}true{{ end -}}
{{- end }}

{{- /* Returns the values as JSON, with the schema owner's credentials from `migrate.database` and `migrate.databases`. */ -}}
{{- define "relay.ownerValues" -}}
{{- $values := deepCopy .Values -}}
{{- range $name, $owner := ($values.migrate.databases).named -}}
  {{- if not (hasKey (default dict ($values.databases).named) $name) -}}
    {{- fail (printf "migrate.databases.named contains %s, which is not defined in databases.named" $name) -}}
  {{- end -}}
  {{- $_ := set $values.databases.named $name $owner -}}
{{- end -}}
{{- with ($values.migrate.databases).listed -}}
  {{- $listed := required "migrate.databases.listed needs databases.listed" ($values.databases).listed -}}
  {{- $_ := set $values.databases "listed" (merge (omit $listed "base_dsn" "base_password" "base_listen_dsn") .) -}}
{{- end -}}
{{- with $values.migrate.database -}}
  {{- $database := default dict ($values.config).database -}}
  {{- if or .password .identity }}{{ $database = omit $database "password" "identity" "aws_role_arn" "azure_client_id" }}{{ end -}}
  {{- if .dsn -}}
    {{- $database = omit $database "listen_dsn" -}}
    {{- $_ := set $values.database "existingSecret" "" -}}
  {{- end -}}
  {{- range $key, $value := . }}{{ $_ := set $database $key $value }}{{ end -}}
  {{- $_ := set $values "config" (set (default dict $values.config) "database" $database) -}}
{{- end -}}
{{- /* The owner does not LISTEN, but the relay would require the Secret of a configured `listen_dsn`. */ -}}
{{- if and $values.migrate.existingSecret (include "relay.reference" (($values.config).database).listen_dsn) -}}
  {{- $_ := unset $values.config.database "listen_dsn" -}}
{{- end -}}
{{- toJson $values -}}
{{- end }}

{{- /* ConfigMap data for pods that may connect as the schema owner. Only those pods mount the owner's Secrets. */ -}}
{{- define "relay.configFiles" -}}
relay.yaml: | {{- include "relay.yaml" . | nindent 2 }}
{{- if include "relay.hasOwner" . }}
{{- $root := dict "Values" (include "relay.ownerValues" . | fromJson) "Chart" .Chart "Release" .Release }}
owner.yaml: | {{- include "relay.yaml" $root | nindent 2 }}
{{- end }}
{{- end }}
