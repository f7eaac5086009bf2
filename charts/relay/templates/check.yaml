apiVersion: v1
kind: Pod
metadata:
  {{- $labels := include "relay.podLabels" (dict "root" $ "component" "check") | fromYaml }}
  {{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "relay.metadata" (dict "root" $ "suffix" "-check" "labels" $labels "annotations" $annotations) | nindent 2 }}
spec:
  restartPolicy: Never
  {{- $pod := dict "root" $ "config" (include "relay.fullname" .) "serviceAccount" (include "relay.serviceAccount" .) }}
  {{- include "relay.pod" $pod | nindent 2 }}
  {{- with .Values.initContainers }}
  initContainers: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - {{ include "relay.container" (dict "root" $ "name" "check" "args" (list "check")) | indent 6 | trim }}
    {{- with (.Values.test).destination }}
    {{- $deliver := dict "root" $ "name" "deliver" "owner" true "args" (list "-c" ($.Files.Get "files/deliver.py") .) }}
    - {{ include "relay.container" $deliver | indent 6 | trim }}
      command: [python]
    {{- end }}
