apiVersion: v1
kind: ConfigMap
metadata: {{- include "relay.metadata" (dict "root" $) | nindent 2 }}
data: {{- include "relay.configFiles" . | nindent 2 }}
