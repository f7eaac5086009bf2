{{- /* `relay sync` fails without any destination to register or retire. */}}
{{- $syncs := and .Values.sync.enabled (gt (len (concat (keys .Values.destinations) .Values.sync.retire)) 0) }}
{{- if or .Values.migrate.enabled $syncs }}
{{- $before := include "relay.hook" "-5" | fromYaml }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-setup" "annotations" $before) | nindent 2 }}
data:
  relay.yaml: | {{- include "relay.yaml" . | nindent 4 }}
---
{{- $account := include "relay.serviceAccount" . }}
{{- if .Values.serviceAccount.create }}
{{- $account = printf "%s-setup" (include "relay.fullname" .) }}
{{- $annotations := merge (dict) $before .Values.serviceAccount.annotations }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-setup" "annotations" $annotations) | nindent 2 }}
automountServiceAccountToken: false
---
{{- end }}
{{- $migrate := dict "root" $ "name" "migrate" "owner" true "args" (list "migrate") }}
{{- $sync := dict "root" $ "name" "sync" "args" (list "sync") }}
{{- range .Values.sync.retire }}
{{- $_ := set $sync "args" (concat $sync.args (list "--retire" .)) }}
{{- end }}
apiVersion: batch/v1
kind: Job
{{- $annotations := merge (dict) (include "relay.hook" "0" | fromYaml) .Values.setup.annotations }}
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-setup" "annotations" $annotations) | nindent 2 }}
spec:
  backoffLimit: {{ .Values.setup.backoffLimit | int }}
  activeDeadlineSeconds: {{ .Values.setup.activeDeadlineSeconds | int }}
  template:
    metadata:
      labels: {{- include "relay.podLabels" (dict "root" $ "component" "setup") | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- $pod := dict "root" $ "config" (printf "%s-setup" (include "relay.fullname" .)) "serviceAccount" $account }}
      {{- include "relay.pod" $pod | nindent 6 }}
      {{- $first := .Values.initContainers | default list }}
      {{- if and .Values.migrate.enabled $syncs }}
      {{- $first = append $first (include "relay.container" $migrate | fromYaml) }}
      {{- end }}
      {{- with $first }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - {{ include "relay.container" ($syncs | ternary $sync $migrate) | indent 10 | trim }}
{{- end }}
