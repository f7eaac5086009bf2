{{- if .Values.dashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-dashboards" "labels" (deepCopy (default dict .Values.dashboard.labels)) "annotations" (deepCopy (default dict .Values.dashboard.annotations))) | nindent 2 }}
data: {{- (.Files.Glob "dashboards/*.json").AsConfig | nindent 2 }}
{{- end }}
