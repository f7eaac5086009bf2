# Demo environment. Do not use it in production, because this file contains passwords and secrets. For production, see
# docs/deploy/kubernetes.md.
#
# Run `docker compose up` to build the image and watch deliveries. The `billing` destination receives every order, and
# two customers' endpoints each receive that customer's orders. The dashboard is at http://127.0.0.1:8080/admin/; log in
# with the RELAY_WEB_ADMIN_TOKEN value below.
#
# Run `docker compose --env-file examples/compose/monitoring.env up` to add tracing, Prometheus, Grafana (http://127.0.0.1:3000)
# and Jaeger (http://127.0.0.1:16686). No login is required. `--profile monitoring` starts the same services, but does
# not enable tracing.

x-relay: &relay
  # `image` is omitted so that each service gets its own tag. Concurrent builds of the same tag can fail.
  build: .
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-tracing: &tracing
  # Export only traces. OTEL_EXPORTER_OTLP_ENDPOINT would also export metrics, which Jaeger does not accept.
  OTEL_EXPORTER_OTLP_TRACES_ENDPOINT: ${EXAMPLE_TRACES_ENDPOINT:-}

x-environment: &environment
  <<: *tracing
  RELAY_CONFIG: /etc/relay/relay.yaml
  RELAY_DATABASE_DSN: postgresql://postgres:relay@postgres:5432/shop
  RELAY_WEB_ADMIN_TOKEN: try-the-outbox-relay
  BILLING_SECRET: whsec_bm90IGEgc2VjcmV0LCBvbmx5IGFuIGV4YW1wbGU=
  ENDPOINT_KEY: bm90IGEga2V5OiBpdCBpcyBqdXN0IGFuIGV4YW1wbGU=

services:
  postgres:
    image: postgres:19
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD: relay
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres, --dbname=shop]
      interval: 1s
      timeout: 2s
      retries: 60

  relay: &replica
    <<: *relay
    command: [run, --migrate]
    environment: *environment
    configs: [{source: relay, target: /etc/relay/relay.yaml}]
    ports: ["127.0.0.1:8080:8080"] # /admin/, /metrics, /readyz
    stop_grace_period: 40s # matches replica.termination_grace_s
    restart: unless-stopped
    # The producer must wait for the migration. The image's own check uses /livez, which succeeds earlier.
    healthcheck:
      test: >- # a string, because podman splits the items of a list at spaces
        python -c "import urllib.request as http;
        http.build_opener(http.ProxyHandler({})).open('http://127.0.0.1:8080/readyz')"
      interval: 3s
      start_period: 2m
    depends_on:
      postgres: {condition: service_healthy}

  second-relay:
    <<: *replica
    ports: []

  receiver:
    <<: *relay
    entrypoint: [python, /etc/relay/receiver.py]
    environment:
      <<: *tracing
      OTEL_TRACES_SAMPLER: parentbased_always_off # requests to customer endpoints carry no trace context
      FAIL_EVERY: ${EXAMPLE_FAIL_EVERY:-0}
      HOST: 0.0.0.0
      PORT: 8000
    configs: [{source: receiver, target: /etc/relay/receiver.py}, {source: spans, target: /etc/relay/spans.py}]
    healthcheck: {disable: true}
    init: true # forwards SIGTERM, which Python would ignore as PID 1

  producer:
    <<: *relay
    entrypoint: [python, /etc/relay/producer.py]
    environment: *environment
    configs: [{source: producer, target: /etc/relay/producer.py}, {source: spans, target: /etc/relay/spans.py}]
    healthcheck: {disable: true}
    init: true # forwards SIGTERM, which Python would ignore as PID 1
    depends_on:
      relay: {condition: service_healthy}

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.17.0
    configs: [{source: prometheus, target: /etc/prometheus/prometheus.yml}]
    volumes: ["./charts/relay/rules:/etc/prometheus/rules:ro"]

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:13.4.1
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Admin
    configs:
      - {source: datasource, target: /etc/grafana/provisioning/datasources/prometheus.yaml}
      - {source: dashboards, target: /etc/grafana/provisioning/dashboards/relay.yaml}
    volumes: ["./charts/relay/dashboards:/var/lib/grafana/dashboards:ro"]
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [prometheus]

  # Without a configuration file, Jaeger accepts OTLP over HTTP on port 4318, and keeps the traces in memory.
  jaeger:
    profiles: [monitoring]
    image: jaegertracing/jaeger:2.23.0
    ports: ["127.0.0.1:16686:16686"]

configs:
  # These are files because Compose cannot copy inline text into a container with a read-only file system.
  relay: {file: examples/compose/relay.yaml}
  receiver: {file: examples/compose/receiver.py}
  producer: {file: examples/compose/producer.py}
  spans: {file: examples/compose/spans.py}

  prometheus:
    content: |
      global: {scrape_interval: 5s, evaluation_interval: 5s}
      rule_files: [/etc/prometheus/rules/*.yaml]
      scrape_configs:
        - job_name: relay
          dns_sd_configs: [{names: [relay, second-relay], type: A, port: 8080}]

  datasource:
    content: |
      apiVersion: 1
      datasources:
        - {name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true}

  dashboards:
    content: |
      apiVersion: 1
      providers:
        - {name: relay, type: file, options: {path: /var/lib/grafana/dashboards}}
