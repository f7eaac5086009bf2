{{- /*
Hook annotations. Argument: dict "when" "pre" or "post" "weight" N.

Failed and timed-out hooks are deleted after Helm prints their logs. Otherwise, a Job could keep running after Helm
reports the failure, and `helm uninstall` would leave it behind.
*/ -}}
{{- define "relay.hook" -}}
helm.sh/hook: {{ .when }}-install,{{ .when }}-upgrade,{{ .when }}-rollback
helm.sh/hook-weight: {{ .weight | quote }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
{{- end }}

{{- /*
A hook Job. Argument: dict "root" $ "suffix" "-x" "annotations" {} "deadline" SECONDS "pod" POD.
POD is passed to "relay.pod" and "relay.container". Each command runs in a separate Job, because Helm does not print init
container logs.
*/ -}}
{{- define "relay.job" -}}
{{- $values := .root.Values -}}
{{- $annotations := merge (dict) .annotations (dict "helm.sh/hook-output-log-policy" "hook-succeeded,hook-failed") -}}
apiVersion: batch/v1
kind: Job
metadata: {{- include "relay.metadata" (dict "root" .root "suffix" .suffix "annotations" $annotations) | nindent 2 }}
spec:
  backoffLimit: {{ $values.setup.backoffLimit | int }}
  activeDeadlineSeconds: {{ .deadline | int }}
  template:
    metadata:
      labels: {{- include "relay.podLabels" (dict "root" .root "component" "setup") | nindent 8 }}
      {{- with merge (dict) (default dict $values.setup.podAnnotations) (default dict $values.podAnnotations) }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "relay.pod" .pod | nindent 6 }}
      {{- with $values.initContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - {{ include "relay.container" .pod | indent 10 | trim }}
{{- end }}
