# `make generate` copies each comment that begins with "--" to the table in README.md.
# values.schema.json rejects unknown keys.

image:
  # -- Image repository, without the tag.
  repository: outbox-relay
  # -- Image tag. Defaults to the chart's `appVersion`. The image must contain that version of the relay.
  tag: ""
  # -- Image digest (`sha256:…`). Overrides the tag.
  digest: ""
  # -- Image pull policy.
  pullPolicy: IfNotPresent

# -- Image pull Secrets, each as `{name: …}`.
imagePullSecrets: []
# -- Overrides the chart name in resource names.
nameOverride: ""
# -- Overrides the full resource name.
fullnameOverride: ""
# -- Labels added to every object.
commonLabels: {}
# -- Annotations added to every object.
commonAnnotations: {}

database:
  # -- Secret containing the relay's database connection string. If empty, set `config.database.dsn` or `databases`.
  existingSecret: ""
  # -- Key of the connection string in `existingSecret`.
  key: dsn

# -- Use instead of `database` to serve multiple databases. Accepts `named` and `listed` (see `databases` in docs/reference/configuration.md). Specify connection strings as `{secretKeyRef: {name, key}}`.
databases: {}

# -- Webhook destinations by name (see `destinations.NAME` in docs/reference/configuration.md). Specify secrets as `{secretKeyRef: {name, key}}`.
destinations: {}

# -- Other relay.yaml sections, such as `captures`, `database`, `replica`, `retention`, `defaults`, `endpoints` and `log` (see docs/reference/configuration.md).
config: {}

# -- Additional files to mount in every pod. `{secretKeyRef: {name, key}}` is mounted at `/run/relay/secrets/NAME/KEY`, and `{configMapKeyRef: {name, key}}` at `/run/relay/configmaps/NAME/KEY`.
extraFiles: []

# -- Restart pods when the configuration changes. If false, running pods reload the mounted file. Changes to `config.endpoints` always restart pods.
restartOnConfigChange: true

migrate:
  # -- Run `relay migrate` before each install, upgrade and rollback.
  enabled: true
  # -- Secret containing the schema owner's connection string. Defaults to the relay's connection string.
  existingSecret: ""
  # -- Key of the connection string in `existingSecret`.
  key: dsn
  # -- Overrides of `config.database` for the schema owner: `dsn`, `password`, `identity`, `aws_role_arn` and `azure_client_id`. If you set `password` or `identity` here, the owner inherits only `dsn` from those five settings.
  database: {}
  # -- Existing ServiceAccount for pods that connect as the schema owner, so that relay pods do not need the owner's cloud identity. If empty, `serviceAccount` applies.
  serviceAccountName: ""
  # -- Schema owner credentials for multiple databases: `dsn` and `password` under `named.NAME`, or `base_dsn` and `base_password` under `listed`. Defaults to the relay's connection string for each database.
  databases: {}

sync:
  # -- Run `relay sync` after `relay migrate` to register destinations and apply `config.captures`. Skipped if there is nothing to register or remove.
  enabled: true
  # -- Names of removed destinations to retire, so that they receive no new jobs (`relay sync --retire`).
  retire: []
  # -- Names of captures to remove, after you delete them from `config.captures` (`relay sync --drop-capture`).
  dropCaptures: []
  # -- Previously removed columns to send again, each as `CAPTURE:COLUMN` (`relay sync --restore-column`).
  restoreColumns: []

test:
  # -- Destination for a `relay.ping` job that `helm test` inserts as the schema owner. If empty, `helm test` only runs `relay check`.
  destination: ""
  # -- Database in which to insert the test job. Defaults to the first in `databases`.
  database: ""

setup:
  # -- Continue the rollout if `relay migrate` or `relay sync` cannot reach some databases (`--skip-unreachable`).
  skipUnreachable: false
  # -- Number of retries for a failed migrate or sync Job.
  backoffLimit: 3
  # -- Timeout for the migrate and sync Jobs, in seconds (capped at 240 for sync). Helm also deletes these Jobs when its own `--timeout` expires.
  activeDeadlineSeconds: 600
  # -- Additional annotations for the migrate and sync Jobs. Failed Jobs are deleted unless you override `helm.sh/hook-delete-policy` here.
  annotations: {}
  # -- Labels for Job and test pods only. These override `podLabels`.
  podLabels: {}
  # -- Annotations for Job and test pods only. These override `podAnnotations`.
  podAnnotations: {}

# -- Number of relay pods when autoscaling is disabled. With Helm 4, upgrades preserve a nonzero count set by `kubectl scale`.
replicaCount: 2

# -- Number of old ReplicaSets to keep for `kubectl rollout undo`.
revisionHistoryLimit: 3

# -- Seconds for which a new pod must be ready before a rollout continues.
minReadySeconds: 0

# -- Deployment update strategy.
strategy:
  type: RollingUpdate
  rollingUpdate:
    maxUnavailable: 0
    maxSurge: 1

# -- Seconds allowed for graceful shutdown, also passed to the relay. The minimum is 10, or `config.replica.drain_s` + 10 if you set `drain_s`. Defaults to `drain_s` + 15, normally 40.
terminationGracePeriodSeconds: null

web:
  # -- Listen address for health checks, metrics and the dashboard. Use `::` on IPv6 clusters.
  host: 0.0.0.0
  # -- Container port.
  port: 8080

# -- Resource requests and limits. A replica needs about 100 MiB plus `config.replica.payload_budget_bytes`, whose default of 256 MiB is lowered to fit the memory limit.
resources:
  requests:
    cpu: 100m
    memory: 192Mi
  limits:
    cpu: "1"
    memory: 512Mi

# -- Startup probe settings (`/startupz`).
startupProbe:
  periodSeconds: 2
  failureThreshold: 30
  timeoutSeconds: 2
# -- Liveness probe settings (`/livez`). The probe fails if a background task hangs.
livenessProbe:
  periodSeconds: 10
  failureThreshold: 6
  timeoutSeconds: 3
# -- Readiness probe settings (`/readyz`). Receiver failures never affect readiness.
readinessProbe:
  periodSeconds: 5
  failureThreshold: 3
  timeoutSeconds: 3

# -- Pod security context. The default meets the restricted Pod Security Standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault
# -- Container security context. The default meets the restricted Pod Security Standard and uses a read-only file system.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

serviceAccount:
  # -- Create a ServiceAccount. Its token is never mounted, because the relay does not use the Kubernetes API.
  create: true
  # -- ServiceAccount name. Defaults to the full resource name, or `default` if `create` is false.
  name: ""
  # -- ServiceAccount annotations, for example for workload identity. Setup Jobs run before the account exists, so they use a copy with the suffix `-setup`.
  annotations: {}

# -- Environment variables such as `OTEL_EXPORTER_OTLP_ENDPOINT`, as in a container's `env`.
extraEnv: []
# -- Sources of environment variables, as in a container's `envFrom`.
extraEnvFrom: []
# -- Additional pod volumes.
extraVolumes: []
# -- Additional volume mounts.
extraVolumeMounts: []
# -- Init containers for every pod. For a sidecar such as a database proxy, set `restartPolicy: Always` (Kubernetes 1.29+). Each container needs its own `securityContext`.
initContainers: []
# -- Sidecar containers for relay pods only.
extraContainers: []
# -- Additional Kubernetes manifests, rendered as templates.
extraObjects: []
# -- Additional labels for all pods, including Job and test pods.
podLabels: {}
# -- Additional pod annotations.
podAnnotations: {}
# -- Pod priority class.
priorityClassName: ""
# -- Node selector for pod scheduling.
nodeSelector: {}
# -- Pod tolerations.
tolerations: []
# -- Pod affinity rules.
affinity: {}
# -- Constraints for spreading pods across nodes and zones. The chart adds `labelSelector` if you omit it.
topologySpreadConstraints:
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway

service:
  # -- Create a Service for metrics, the dashboard and wake requests.
  enabled: true
  # -- Service type.
  type: ClusterIP
  # -- Service port.
  port: 8080
  # -- Service annotations.
  annotations: {}

ingress:
  # -- Create an Ingress for the dashboard and API at `config.web.admin_path`. You must also set a token in `config.web`.
  enabled: false
  # -- Ingress class. If empty, the cluster's default is used.
  className: ""
  # -- Dashboard hostname.
  host: ""
  # -- TLS Secret for `host`. If empty, the Ingress does not use TLS.
  tlsSecret: ""
  # -- Ingress annotations.
  annotations: {}

httpRoute:
  # -- Create a Gateway API HTTPRoute for the dashboard and API.
  enabled: false
  # -- Gateways to attach the HTTPRoute to.
  parentRefs: []
  # -- Dashboard hostnames.
  hostnames: []
  # -- HTTPRoute annotations.
  annotations: {}

portal:
  # -- Run the customer portal in separate pods (see docs/produce/portal.md). Requires `config.portal.url` and `config.endpoints`.
  enabled: false
  # -- Number of portal pods.
  replicaCount: 2
  # -- Existing ServiceAccount for portal pods. If empty, they share the relay's ServiceAccount and cloud identity.
  serviceAccountName: ""
  # -- Container port, which serves only the portal.
  port: 8081
  # -- Resource requests and limits for portal pods.
  resources:
    requests:
      cpu: 50m
      memory: 128Mi
    limits:
      cpu: "1"
      memory: 384Mi
  service:
    # -- Service type.
    type: ClusterIP
    # -- Service port.
    port: 8081
    # -- Service annotations.
    annotations: {}
  ingress:
    # -- Create an Ingress for the host and path in `config.portal.url`. It does not expose `/admin` or `/metrics`.
    enabled: false
    # -- Ingress class. If empty, the cluster's default is used.
    className: ""
    # -- TLS Secret for the portal's host. Leave empty if TLS terminates before the Ingress.
    tlsSecret: ""
    # -- Ingress annotations.
    annotations: {}
  httpRoute:
    # -- Create a Gateway API HTTPRoute for the host and path in `config.portal.url`.
    enabled: false
    # -- Gateways to attach the HTTPRoute to.
    parentRefs: []
    # -- HTTPRoute annotations.
    annotations: {}
  networkPolicy:
    # -- NetworkPolicy peers allowed to connect to `portal.port` when `networkPolicy.enabled` is true. If empty, all sources are allowed.
    from: []

podDisruptionBudget:
  # -- Create a PodDisruptionBudget.
  enabled: true
  # -- Maximum number or percentage of unavailable pods during a node drain.
  maxUnavailable: 1

autoscaling:
  # -- Enable autoscaling with a HorizontalPodAutoscaler or KEDA.
  enabled: false
  # -- Minimum number of pods.
  minReplicas: 2
  # -- Maximum number of pods.
  maxReplicas: 8
  # -- Target average CPU usage per pod (a pod can use one core). Leave empty to disable CPU scaling. To override it, set `autoscaling.targetCPUUtilizationPercentage` to a percentage of the CPU request, or to `null` for no CPU scaling.
  targetCPU: 700m
  # -- Additional HorizontalPodAutoscaler metrics, in `autoscaling/v2` format.
  metrics: []
  # -- Scaling behavior, in `autoscaling/v2` format.
  behavior: {}
  keda:
    # -- Use KEDA 2.9+ to scale on job wait time as well as CPU (see docs/deploy/chart-examples.md). Incompatible with `databases` and `config.database.sleep_after_s`.
    enabled: false
    # -- Scale to one pod for every N seconds that the oldest due job has waited.
    waitPerPodSeconds: 10
    # -- Seconds between KEDA's database queries. The result is cached between queries.
    pollingInterval: 15
    # -- Secret containing KEDA's connection string. Defaults to `database.existingSecret`.
    existingSecret: ""
    # -- Key of the connection string in `existingSecret`.
    key: dsn

networkPolicy:
  # -- Create a NetworkPolicy. It allows ingress to `web.port`, and egress for DNS, databases, receivers, customer endpoints and wake requests.
  enabled: false
  # -- NetworkPolicy peers allowed to connect to `web.port`. Include applications that send wake requests. If empty, all pods in the cluster are allowed.
  from: []
  # -- Allowed database and connection pooler ports, in addition to the ports of connection strings in the values.
  databasePorts: [5432]
  # -- NetworkPolicy peers for the databases, including the server in `databases.listed.dsn`. If empty, any address is allowed.
  databaseTo: []
  # -- Allowed receiver and OpenTelemetry collector ports, in addition to the ports of URLs in the values.
  receiverPorts: [443]
  # -- NetworkPolicy peers for receivers and the collector. If empty, all pods and all addresses except link-local addresses are allowed.
  receiverTo: []
  # -- Allowed customer endpoint ports, for addresses permitted by `config.endpoints.egress`. If empty, all TCP ports are allowed.
  endpointPorts: [443]
  # -- Allowed ports for `config.endpoints.proxy`, in addition to the port of its URL in the values. With a proxy, `proxyPorts` and `proxyTo` apply instead of `endpointPorts`.
  proxyPorts: [3128]
  # -- NetworkPolicy peers for the endpoint proxy. If empty, any address is allowed.
  proxyTo: []
  # -- Cloud identity token services to allow: `eks-pod-identity`, `gke-metadata`, or `https` for AWS STS and Microsoft Entra. `https` opens port 443 to all addresses except link-local ones, regardless of `receiverTo`.
  tokenSources: []
  # -- Additional NetworkPolicy egress rules.
  extraEgress: []

serviceMonitor:
  # -- Create a Prometheus Operator ServiceMonitor.
  enabled: false
  # -- Labels that Prometheus uses to select this resource.
  labels: {}
  # -- Scrape interval.
  interval: 15s
  # -- Scrape timeout.
  scrapeTimeout: 10s
  # -- Target relabeling rules.
  relabelings: []
  # -- Metric relabeling rules.
  metricRelabelings: []

podMonitor:
  # -- Create a Prometheus Operator PodMonitor to scrape pods directly.
  enabled: false
  # -- Labels that Prometheus uses to select this resource.
  labels: {}
  # -- Scrape interval.
  interval: 15s
  # -- Scrape timeout.
  scrapeTimeout: 10s
  # -- Target relabeling rules.
  relabelings: []
  # -- Metric relabeling rules.
  metricRelabelings: []

prometheusRule:
  # -- Install the alerts in `rules/relay.yaml` as a PrometheusRule.
  enabled: false
  # -- Labels that Prometheus uses to select this resource.
  labels: {}

dashboard:
  # -- Install the dashboards in `dashboards/` as a ConfigMap for the Grafana sidecar.
  enabled: false
  # -- Labels that the Grafana sidecar uses to select the ConfigMap.
  labels:
    grafana_dashboard: "1"
  # -- ConfigMap annotations, for example to choose the Grafana folder.
  annotations: {}
