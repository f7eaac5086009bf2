{{- if .Values.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "relay.metadata" (dict "root" $ "labels" (deepCopy (default dict .Values.prometheusRule.labels))) | nindent 2 }}
spec: {{- .Files.Get "rules/relay.yaml" | nindent 2 }}
{{- end }}
