apiVersion: apps/v1
kind: Deployment
{{- /* The next upgrade reads this annotation in "relay.replicas". */}}
{{- $count := ternary dict (dict "outbox-relay/replica-count" (.Values.replicaCount | int | toString)) .Values.autoscaling.enabled }}
metadata: {{- include "relay.metadata" (dict "root" $ "annotations" $count) | nindent 2 }}
spec:
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ include "relay.replicas" . }}
  {{- end }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit | toJson }}
  minReadySeconds: {{ .Values.minReadySeconds | int }}
  strategy: {{- toYaml .Values.strategy | nindent 4 }}
  selector:
    matchLabels: {{- include "relay.replicaSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "relay.podLabels" (dict "root" $ "component" "replica") | nindent 8 }}
      {{- $annotations := deepCopy (default dict .Values.podAnnotations) }}
      {{- if .Values.restartOnConfigChange }}
      {{- $_ := set $annotations "checksum/config" (include "relay.yaml" . | sha256sum) }}
      {{- else if (.Values.config).endpoints }}
      {{- /* Replicas read `endpoints` only at startup, and all of them need a new key before any replica encrypts with it. */}}
      {{- $_ := set $annotations "checksum/endpoints" (toJson .Values.config.endpoints | sha256sum) }}
      {{- end }}
      {{- with $annotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- $pod := dict "root" $ "config" (include "relay.fullname" .) "serviceAccount" (include "relay.serviceAccount" .) }}
      {{- include "relay.pod" $pod | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "relay.graceSeconds" . }}
      {{- with .Values.topologySpreadConstraints }}
      {{- $selector := dict "labelSelector" (dict "matchLabels" (include "relay.replicaSelector" $ | fromYaml)) }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ merge (dict) . $selector | toYaml | indent 10 | trim }}
        {{- end }}
      {{- end }}
      {{- with .Values.initContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - {{ include "relay.container" (dict "root" $ "name" "relay" "args" (list "run")) | indent 10 | trim }}
          ports:
            - name: web
              containerPort: {{ .Values.web.port | int }}
          {{- range $probe, $path := dict "startupProbe" "/startupz" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{ $probe }}:
            httpGet:
              path: {{ $path }}
              port: web
            {{- toYaml (get $.Values $probe) | nindent 12 }}
          {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
