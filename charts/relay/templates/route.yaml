{{- if and (or (.Values.ingress).enabled (.Values.httpRoute).enabled) (not .Values.service.enabled) }}
{{- fail "ingress.enabled and httpRoute.enabled need service.enabled" }}
{{- end }}
{{- $adminPath := ((.Values.config).web).admin_path | default "/admin" }}
{{- with .Values.ingress }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{- include "relay.metadata" (dict "root" $ "annotations" (deepCopy .annotations)) | nindent 2 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  rules:
    - host: {{ required "ingress.enabled needs ingress.host" .host }}
      http:
        paths:
          - path: {{ $adminPath }}
            pathType: Prefix
            backend:
              service:
                name: {{ include "relay.fullname" $ }}
                port:
                  name: web
  {{- with .tlsSecret }}
  tls:
    - hosts: [{{ $.Values.ingress.host }}]
      secretName: {{ . }}
  {{- end }}
{{- end }}
{{- end }}
{{- with .Values.httpRoute }}
{{- if .enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{- include "relay.metadata" (dict "root" $ "annotations" (deepCopy .annotations)) | nindent 2 }}
spec:
  parentRefs: {{- required "httpRoute.enabled needs httpRoute.parentRefs" .parentRefs | toYaml | nindent 4 }}
  {{- with .hostnames }}
  hostnames: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - matches:
        - path:
            type: PathPrefix
            value: {{ $adminPath }}
      backendRefs:
        - name: {{ include "relay.fullname" $ }}
          port: {{ $.Values.service.port | int }}
{{- end }}
{{- end }}
