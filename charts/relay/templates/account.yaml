{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata := dict "root" $ "annotations" (deepCopy (default dict .Values.serviceAccount.annotations)) }}
  {{- merge (dict "name" (include "relay.serviceAccount" .)) (include "relay.metadata" $metadata | fromYaml) | toYaml | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
