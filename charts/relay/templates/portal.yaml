{{- if (.Values.portal).enabled }}
{{- $portal := .Values.portal }}
{{- $config := default dict .Values.config }}
{{- $url := required "portal.enabled needs config.portal.url, the portal's public URL" ($config.portal).url | urlParse }}
{{- $_ := required "portal.enabled needs config.endpoints" $config.endpoints }}
{{- $path := $url.path | trimSuffix "/" | default "/" }}
{{- $name := printf "%s-portal" (include "relay.fullname" .) }}
{{- $component := dict "app.kubernetes.io/component" "portal" }}
{{- $selector := merge (dict) $component (include "relay.selector" . | fromYaml) }}
{{- /* Portal pods are internet-facing, so they do not mount destination secrets or dashboard tokens. */}}
{{- $own := dict "config" (pick $config "database" "endpoints" "log" "portal" "replica" "defaults") "destinations" dict "resources" $portal.resources }}
{{- $_ := set $own.config "defaults" (pick (default dict $config.defaults) "deadline_s") }}
{{- if or (include "relay.wakeUrl" .) ($config.web).wake_url }}
{{- $_ := set $own.config "web" (pick $config.web "wake_token" "wake_url") }}
{{- end }}
{{- $values := omit .Values "config" "destinations" "resources" }}
{{- range $key, $value := $own }}{{ $_ := set $values $key $value }}{{ end }}
{{- $root := dict "Values" $values "Chart" .Chart "Release" .Release }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-portal" "labels" (deepCopy $component)) | nindent 2 }}
data:
  relay.yaml: | {{- include "relay.yaml" $root | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-portal" "labels" (deepCopy $component)) | nindent 2 }}
spec:
  replicas: {{ $portal.replicaCount | int }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit | toJson }}
  strategy: {{- toYaml .Values.strategy | nindent 4 }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "relay.podLabels" (dict "root" $ "component" "portal") | nindent 8 }}
      {{- /* The portal reads its configuration only when it starts. */}}
      annotations: {{- merge (dict "checksum/config" (include "relay.yaml" $root | sha256sum)) (default dict .Values.podAnnotations) | toYaml | nindent 8 }}
    spec:
      {{- include "relay.pod" (dict "root" $root "config" $name "serviceAccount" ($portal.serviceAccountName | default (include "relay.serviceAccount" .))) | nindent 6 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ merge (dict) . (dict "labelSelector" (dict "matchLabels" $selector)) | toYaml | indent 10 | trim }}
        {{- end }}
      {{- end }}
      {{- with .Values.initContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        {{- $arguments := list "portal" "--host" .Values.web.host "--port" ($portal.port | int | toString) }}
        - {{ include "relay.container" (dict "root" $root "name" "portal" "args" $arguments) | indent 10 | trim }}
          ports:
            - name: portal
              containerPort: {{ $portal.port | int }}
          {{- /* /open does not query the database, so a database outage does not restart the pods. */}}
          {{- range $probe := list "startupProbe" "livenessProbe" "readinessProbe" }}
          {{ $probe }}:
            httpGet:
              path: /open
              port: portal
            {{- toYaml (get $.Values $probe) | nindent 12 }}
          {{- end }}
          lifecycle:
            # Requests keep arriving until proxies notice that the pod is terminating.
            preStop:
              exec:
                command: [python, -c, "import time; time.sleep(5)"]
---
apiVersion: v1
kind: Service
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-portal" "labels" (deepCopy $component) "annotations" (deepCopy (default dict $portal.service.annotations))) | nindent 2 }}
spec:
  type: {{ $portal.service.type }}
  selector: {{- toYaml $selector | nindent 4 }}
  ports:
    - name: portal
      port: {{ $portal.service.port | int }}
      targetPort: portal
{{- if .Values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-portal" "labels" (deepCopy $component)) | nindent 2 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
{{- end }}
{{- with $portal.ingress }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-portal" "labels" (deepCopy $component) "annotations" (deepCopy (default dict .annotations))) | nindent 2 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  rules:
    - host: {{ $url.hostname | lower }}
      http:
        paths:
          - path: {{ $path }}
            pathType: Prefix
            backend:
              service:
                name: {{ $name }}
                port:
                  name: portal
  {{- with .tlsSecret }}
  tls:
    - hosts: [{{ $url.hostname | lower }}]
      secretName: {{ . }}
  {{- end }}
{{- end }}
{{- end }}
{{- with $portal.httpRoute }}
{{- if .enabled }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-portal" "labels" (deepCopy $component) "annotations" (deepCopy (default dict .annotations))) | nindent 2 }}
spec:
  parentRefs: {{- required "portal.httpRoute.enabled needs portal.httpRoute.parentRefs" (.parentRefs | default nil) | toYaml | nindent 4 }}
  hostnames: [{{ $url.hostname | lower }}]
  rules:
    - matches:
        - path:
            type: PathPrefix
            value: {{ $path }}
      backendRefs:
        - name: {{ $name }}
          port: {{ $portal.service.port | int }}
{{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# Policies are additive. The release's main policy already lets these pods reach the database.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "relay.metadata" (dict "root" $ "suffix" "-portal" "labels" (deepCopy $component)) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: {{ $portal.port | int }}
      {{- with ($portal.networkPolicy).from }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
