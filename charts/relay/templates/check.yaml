{{- /*
Each test runs in a separate pod, because `helm test --logs` cannot select a container. Pods are kept until the next
test, because Helm 3 applies the deletion policy before it reads the logs.
*/}}
{{- /* `relay check` validates every secret, so its pod mounts the same Secrets as a replica. */}}
{{- $tests := list (dict "root" $ "name" "check" "args" (list "check")) }}
{{- with (.Values.test).destination }}
{{- $arguments := list "ping-job" . }}
{{- with $.Values.test.database }}{{ $arguments = concat $arguments (list "--database" .) }}{{ end }}
{{- $tests = append $tests (dict "root" $ "name" "deliver" "args" $arguments "owner" true "reads" (list "web.wake_token")) }}
{{- end }}
{{- range $weight, $test := $tests }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- $labels := include "relay.podLabels" (dict "root" $ "component" "check") | fromYaml }}
  {{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-weight" (toString $weight) "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- $annotations = merge $annotations (default dict $.Values.setup.podAnnotations) }}
  {{- include "relay.metadata" (dict "root" $ "suffix" (printf "-%s" $test.name) "labels" $labels "annotations" $annotations) | nindent 2 }}
spec:
  restartPolicy: Never
  {{- $_ := set $test "config" (include "relay.fullname" $) }}
  {{- $_ := set $test "serviceAccount" (include "relay.serviceAccount" $) }}
  {{- include "relay.pod" $test | nindent 2 }}
  {{- with $.Values.initContainers }}
  initContainers: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - {{ include "relay.container" $test | indent 6 | trim }}
{{- end }}
