{{- if or .Values.migrate.enabled .Values.sync.enabled }}
{{- $name := include "relay.fullname" . }}
{{- /* Do not wait for replicas if the Deployment is scaled to 0. */}}
{{- $wait := ternary "0s" "60s" (and (not .Values.autoscaling.enabled) (eq (include "relay.replicas" .) "0")) }}
{{- $relay := printf "kubectl --namespace %s exec deploy/%s -- relay" .Release.Namespace $name }}
{{- /* This command only warns. After a failed rollback hook, Helm leaves the release in `pending-rollback` and rejects upgrades. */}}
{{- $arguments := list "check-served" "--wait" $wait "--run-with" $relay }}
{{- $annotations := include "relay.hook" (dict "when" "post" "weight" 0) | fromYaml }}
{{- $pod := dict "root" $ "config" $name "serviceAccount" (include "relay.serviceAccount" .) "name" "served" "args" $arguments "reads" list }}
{{ include "relay.job" (dict "root" $ "suffix" "-served" "annotations" $annotations "deadline" 240 "pod" $pod) }}
{{- end }}
