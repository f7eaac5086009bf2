{{- /* A relay container. Argument: dict "root" $ "name" NAME "args" [COMMAND]. Optional keys: "owner" connects as the schema owner, and "reads" limits the mounted Secrets (see "relay.sources"). */ -}}
{{- define "relay.container" -}}
{{- $values := .root.Values -}}
name: {{ .name }}
image: {{ include "relay.image" .root | quote }}
imagePullPolicy: {{ $values.image.pullPolicy }}
args: {{- toYaml .args | nindent 2 }}
env:
  - name: RELAY_CONFIG
    value: /etc/relay/{{ if and .owner (include "relay.hasOwner" .root) }}owner{{ else }}relay{{ end }}.yaml
  - name: RELAY_WEB_HOST
    value: {{ $values.web.host | quote }}
  - name: RELAY_WEB_PORT
    value: {{ $values.web.port | int | quote }}
  {{- if and .owner $values.migrate.existingSecret }}
  - name: RELAY_DATABASE_DSN
    valueFrom:
      secretKeyRef:
        name: {{ $values.migrate.existingSecret }}
        key: {{ $values.migrate.key }}
  {{- end }}
  {{- with $values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with $values.extraEnvFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
securityContext: {{- toYaml $values.securityContext | nindent 2 }}
resources: {{- toYaml $values.resources | nindent 2 }}
volumeMounts:
  - name: config
    mountPath: /etc/relay
    readOnly: true
  {{- if include "relay.sources" . }}
  - name: files
    mountPath: {{ include "relay.mount" . }}
    readOnly: true
  {{- end }}
  {{- with $values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{- /* Spec fields shared by all pods. Argument: dict "root" $ "config" NAME "serviceAccount" NAME. Pass the same "owner" and "reads" as for the container. */ -}}
{{- define "relay.pod" -}}
{{- $values := .root.Values -}}
serviceAccountName: {{ and .owner $values.migrate.serviceAccountName | default .serviceAccount }}
automountServiceAccountToken: false
# Service links would inject conflicting RELAY_* variables for a Service named relay.
enableServiceLinks: false
{{- with $values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
securityContext: {{- toYaml $values.podSecurityContext | nindent 2 }}
{{- with $values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
volumes:
  - name: config
    configMap:
      name: {{ .config }}
  {{- with include "relay.sources" . }}
  - name: files
    projected:
      # Readable by the pod's fsGroup. libpq rejects world-readable private keys.
      defaultMode: 0440
      sources: {{- . | nindent 8 }}
  {{- end }}
  {{- with $values.extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{- define "relay.podLabels" -}}
{{- /* Pod labels omit the chart version, so that upgrading only the chart does not restart pods. */ -}}
{{- $labels := omit (include "relay.labels" .root | fromYaml) "helm.sh/chart" -}}
{{- $ending := ternary (default dict .root.Values.setup.podLabels) dict (has .component (list "setup" "check")) -}}
{{- merge (dict "app.kubernetes.io/component" .component) $labels $ending (default dict .root.Values.podLabels) | toYaml -}}
{{- end }}
