{{- if .Values.service.enabled }}
apiVersion: v1
kind: Service
metadata: {{- include "relay.metadata" (dict "root" $ "labels" (dict "app.kubernetes.io/component" "replica") "annotations" (deepCopy (default dict .Values.service.annotations))) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "relay.replicaSelector" . | nindent 4 }}
  ports:
    - name: web
      port: {{ .Values.service.port | int }}
      targetPort: web
{{- end }}
