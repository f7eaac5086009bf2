{{- /* `relay sync` fails if it has nothing to register or remove. */}}
{{- $syncs := and .Values.sync.enabled (or .Values.destinations .Values.sync.retire (.Values.config).endpoints (.Values.config).captures .Values.sync.dropCaptures) }}
{{- if or .Values.migrate.enabled $syncs }}
{{- /* These hooks run before the release's other objects exist, so they need their own copies. */}}
{{- $before := include "relay.hook" (dict "when" "pre" "weight" -5) | fromYaml }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-setup" "annotations" $before) | nindent 2 }}
{{- /* The Service may not exist yet either, so these hooks get no default wake URL. */}}
{{- $withoutService := set (deepCopy .Values) "service" (dict "enabled" false) }}
data: {{- include "relay.configFiles" (dict "Values" $withoutService) | nindent 2 }}
{{- $account := include "relay.serviceAccount" . }}
{{- if .Values.serviceAccount.create }}
{{- $account = printf "%s-setup" (include "relay.fullname" .) }}
{{- $annotations := merge (dict) $before (default dict .Values.serviceAccount.annotations) }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-setup" "annotations" $annotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- $config := printf "%s-setup" (include "relay.fullname" .) }}
{{- $own := default dict .Values.setup.annotations }}
{{- $policy := pick $own "helm.sh/hook-delete-policy" }}
{{- $flags := ternary (list "--skip-unreachable") list (not (empty .Values.setup.skipUnreachable)) }}
{{- if .Values.migrate.enabled }}
---
{{- $annotations := merge (dict) $policy (include "relay.hook" (dict "when" "pre" "weight" 0) | fromYaml) $own }}
{{- $pod := dict "root" $ "config" $config "serviceAccount" $account "name" "migrate" "args" (prepend $flags "migrate") "owner" true "reads" list }}
{{- $deadline := .Values.setup.activeDeadlineSeconds }}
{{ include "relay.job" (dict "root" $ "suffix" "-setup" "annotations" $annotations "deadline" $deadline "pod" $pod) }}
{{- end }}
{{- if $syncs }}
---
{{- $arguments := prepend $flags "sync" }}
{{- range .Values.sync.retire }}
{{- $arguments = concat $arguments (list "--retire" .) }}
{{- end }}
{{- range .Values.sync.dropCaptures }}
{{- $arguments = concat $arguments (list "--drop-capture" .) }}
{{- end }}
{{- range .Values.sync.restoreColumns }}
{{- $arguments = concat $arguments (list "--restore-column" .) }}
{{- end }}
{{- $annotations := merge (dict) $policy (include "relay.hook" (dict "when" "pre" "weight" 1) | fromYaml) $own }}
{{- /* `relay sync` validates these secrets, so that it never registers a destination that replicas cannot serve. */}}
{{- $reads := list "destinations" "defaults" "endpoints" "capture_dsn" }}
{{- /* The environment may set the wake URL too. */}}
{{- if or ((.Values.config).web).wake_url .Values.extraEnvFrom (contains "RELAY_WEB_WAKE_URL" (toJson .Values.extraEnv)) }}
{{- $reads = append $reads "web.wake_token" }}
{{- end }}
{{- $pod := dict "root" $ "config" $config "serviceAccount" $account "name" "sync" "args" $arguments "reads" $reads }}
{{- /* Stay below Helm's default 300 s timeout, so that the Job still ends if Helm is interrupted and cannot delete it. */}}
{{- $deadline := min .Values.setup.activeDeadlineSeconds 240 }}
{{ include "relay.job" (dict "root" $ "suffix" "-sync" "annotations" $annotations "deadline" $deadline "pod" $pod) }}
{{- end }}
{{- end }}
