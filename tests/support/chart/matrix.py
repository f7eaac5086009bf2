"""Named sets of Helm values with which the tests render the chart."""

from typing import Any

Values = dict[str, Any]

DATABASE: Values = {"database": {"existingSecret": "relay-database"}}
BILLING: Values = {
    "url": "https://billing.example/hooks",
    "topics": ["order.*"],
    "secrets": [{"secretKeyRef": {"name": "relay-billing", "key": "new"}}],
}
ENDPOINTS: Values = {
    "keys": [{"secretKeyRef": {"name": "relay-endpoints", "key": "first"}}],
    "topics": {"order.paid": {"description": "Paid.", "example": {"order_id": 42_000_000, "lines": [True, "a"]}}},
}
EVERY_MONITOR: Values = {
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
    "podMonitor": {"enabled": True},
    "prometheusRule": {"enabled": True, "labels": {"release": "prometheus"}},
    "dashboard": {"enabled": True, "annotations": {"grafana_folder": "Relay"}},
}
BACKLOG: Values = {
    "type": "External",
    "external": {
        "metric": {"name": "relay_backlog_age_seconds"},
        "target": {"type": "Value", "value": "30"},
    },
}


def secret(name: str) -> Values:
    """Returns a reference to the connection string in a Kubernetes Secret."""
    return {"secretKeyRef": {"name": name, "key": "dsn"}}


def sidecar(name: str) -> Values:
    """Returns an extra container that satisfies the `restricted` Pod Security Standard."""
    return {
        "name": name,
        "image": f"images.example/{name}:1",
        "args": [],
        "env": [],
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        "resources": {amount: {"cpu": "10m", "memory": "32Mi"} for amount in ("requests", "limits")},
    }


# Every chart value that affects the rendered manifests appears in at least one entry.
MATRIX: dict[str, Values] = {
    "smallest": DATABASE,
    "one destination": DATABASE | {"destinations": {"billing": BILLING}},
    "database in the configuration": {"config": {"database": {"dsn": "postgresql://relay@db.example/app"}}},
    "rich destinations": {
        **DATABASE,
        "destinations": {
            "billing": BILLING
            | {
                "secrets": [
                    {"secretKeyRef": {"name": "relay-billing", "key": "new"}},
                    {"secretKeyRef": {"name": "relay-billing", "key": "old"}},
                ],
                "tls": {
                    "ca_file": {"configMapKeyRef": {"name": "company", "key": "ca.crt"}},
                    "client_certificate_file": {"secretKeyRef": {"name": "relay-client", "key": "tls.crt"}},
                    "client_key_file": {"secretKeyRef": {"name": "relay-client", "key": "tls.key"}},
                },
                "retry": {"max_attempts": 20, "cap_s": 3600},
                "rate_per_s": 50,
            },
            "search": {
                "url": "https://search.example/events",
                "topics": ["*"],
                "signed": False,
                "headers": {"Authorization": {"secretKeyRef": {"name": "relay-search", "key": "authorization"}}},
                "proxy": {"secretKeyRef": {"name": "relay-proxy", "key": "url"}},
                "on_dead": "skip",
                "egress": ["10.0.0.0/8"],
            },
        },
        "config": {
            "database": {
                "listen_dsn": {"secretKeyRef": {"name": "relay-database", "key": "listen"}},
                "prepared_statements": False,
            },
            "replica": {"lease_s": 120, "drain_s": 50, "poll_s": 0.5, "payload_budget_bytes": 1 << 30},
            "retention": {"done_s": 3600, "attempt_s": 86_400},
            "defaults": {"deadline_s": 30, "permanent_statuses": [400, 422]},
            "registry": {"generation": 7},
            "log": {"format": "json"},
        },
        "extraFiles": [{"secretKeyRef": {"name": "database-ca", "key": "ca.crt"}}],
    },
    "credentials": DATABASE
    | {
        "destinations": {
            "chat": {"url": {"secretKeyRef": {"name": "relay-chat", "key": "url"}}, "signed": False},
            "existing": {
                "url": "https://existing.example/hooks",
                "signatures": [{"preset": "github", "secret": {"secretKeyRef": {"name": "existing", "key": "secret"}}}],
                "auth": {"basic": {"username": "relay", "password": {"env": "PASSWORD"}}},
            },
            "gateway": {
                "url": "https://gateway.example/hooks",
                "signed": False,
                "auth": {
                    "oauth2": {
                        "token_url": "https://login.example/token",
                        "client_id": {"configMapKeyRef": {"name": "gateway", "key": "client"}},
                        "client_secret": {"secretKeyRef": {"name": "gateway", "key": "secret"}},
                        "auth_style": "body",
                    }
                },
            },
            "cluster": {
                "url": "https://cluster.example/hooks",
                "signed": False,
                "auth": {"bearer": {"file": "/run/relay/secrets/hooks/token"}},
            },
        },
        "extraEnv": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "existing", "key": "password"}}}],
        "extraFiles": [{"secretKeyRef": {"name": "hooks", "key": "token"}}],
    },
    "only endpoints": DATABASE | {"config": {"endpoints": ENDPOINTS}, "networkPolicy": {"enabled": True}},
    "monitors": DATABASE | EVERY_MONITOR,
    "autoscaled by CPU": DATABASE | {"autoscaling": {"enabled": True}},
    "autoscaled by backlog": DATABASE
    | {
        "autoscaling": {
            "enabled": True,
            "targetCPU": None,
            "metrics": [BACKLOG],
            "behavior": {"scaleDown": {"stabilizationWindowSeconds": 300}},
        }
    },
    "autoscaled by KEDA": DATABASE | {"autoscaling": {"enabled": True, "keda": {"enabled": True}}},
    "autoscaled by KEDA alone": {
        "config": {"database": {"dsn": "postgresql://relay@db.example/app"}},
        "autoscaling": {
            "enabled": True,
            "targetCPU": None,
            "behavior": {"scaleDown": {"stabilizationWindowSeconds": 300}},
            "keda": {"enabled": True, "existingSecret": "keda", "key": "connection", "waitPerPodSeconds": 5},
        },
    },
    "durations": DATABASE
    | {
        "config": {"replica": {"drain_s": "1m", "lease_s": "2 min"}, "retention": {"dead_s": "30d"}},
        "destinations": {"billing": BILLING | {"deadline_s": "30s", "retry": {"cap_s": "1h30m"}}},
    },
    "closed network": DATABASE
    | {
        "networkPolicy": {
            "enabled": True,
            "from": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}],
            "databasePorts": [5432, 6432],
            "databaseTo": [{"ipBlock": {"cidr": "10.1.0.0/24"}}],
            "receiverTo": [{"ipBlock": {"cidr": "10.2.0.0/16"}}],
            "extraEgress": [{"ports": [{"port": 4318}]}],
        }
    },
    "dashboard": DATABASE
    | {
        "config": {"web": {"admin_token": {"secretKeyRef": {"name": "relay-admin", "key": "token"}}}},
        "ingress": {
            "enabled": True,
            "className": "nginx",
            "host": "relay.example",
            "tlsSecret": "relay-tls",
            "annotations": {"owner": "payments"},
        },
        "httpRoute": {"enabled": True, "parentRefs": [{"name": "public"}], "hostnames": ["relay.example"]},
    },
    "portal": DATABASE
    | {
        "destinations": {"billing": BILLING},
        "config": {
            "web": {"admin_token": {"secretKeyRef": {"name": "relay-admin", "key": "token"}}},
            "endpoints": {"keys": [{"secretKeyRef": {"name": "relay-keys", "key": "first"}}], "topics": {"a.b": {}}},
            "portal": {
                "url": "https://app.example/webhooks/",
                "logo_file": {"configMapKeyRef": {"name": "company", "key": "logo.svg"}},
            },
        },
        "networkPolicy": {"enabled": True},
        "portal": {
            "enabled": True,
            "ingress": {"enabled": True, "className": "nginx", "tlsSecret": "app-tls"},
            "httpRoute": {"enabled": True, "parentRefs": [{"name": "public"}]},
            "networkPolicy": {"from": [{"namespaceSelector": {"matchLabels": {"role": "ingress"}}}]},
        },
    },
    "other containers and objects": DATABASE
    | {
        "destinations": {"billing": BILLING},
        "test": {"destination": "billing"},
        "initContainers": [sidecar("proxy")],
        "extraContainers": [sidecar("agent")],
        "extraObjects": [
            {
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": {"name": "{{ .Release.Name }}-more"},
                "data": {"key": "value"},
            }
        ],
        "revisionHistoryLimit": 1,
        "minReadySeconds": 5,
    },
    "several databases": {
        "databases": {
            "named": {
                "north": {"dsn": secret("db-north"), "listen_dsn": secret("db-north-direct")},
                "south_2": {"dsn": secret("db-south")},
            },
            "listed": {
                "dsn": secret("db-control"),
                "query": "SELECT name, dbname FROM tenants",
                "base_dsn": "host=tenants user=relay",
                "base_password": secret("db-tenants"),
                "hosts": ["*.db.internal"],
            },
        },
        "migrate": {
            "databases": {
                "named": {"north": {"dsn": secret("owner-north")}},
                "listed": {"base_dsn": secret("owner-tenants")},
            }
        },
        "setup": {"skipUnreachable": True},
        "sync": {"retire": ["old"]},
        "test": {"destination": "billing", "database": "north"},
        "destinations": {"billing": BILLING},
        "config": {
            "database": {"pool_size": 2},
            "endpoints": ENDPOINTS,
            "portal": {"url": "https://app.example/webhooks"},
        },
        "portal": {"enabled": True},
    },
    "open network": DATABASE | {"networkPolicy": {"enabled": True}},
    "workload identity": DATABASE
    | {
        "destinations": {"billing": BILLING},
        "test": {"destination": "billing"},
        "serviceAccount": {"annotations": {"azure.workload.identity/client-id": "client"}},
        "podLabels": {"azure.workload.identity/use": "true"},
        "networkPolicy": {"enabled": True, "tokenSources": ["eks-pod-identity", "gke-metadata", "https"]},
    },
    "setup by hand": DATABASE | {"migrate": {"enabled": False}, "sync": {"enabled": False}},
    "only migrate": DATABASE | {"migrate": {"existingSecret": "owner", "key": "uri"}, "sync": {"enabled": False}},
    "only sync": DATABASE | {"migrate": {"enabled": False}, "sync": {"retire": ["old-search"]}},
    "bare": DATABASE
    | {
        "service": {"enabled": False},
        "podDisruptionBudget": {"enabled": False},
        "serviceAccount": {"create": False, "name": "shared"},
        "topologySpreadConstraints": [],
        "restartOnConfigChange": False,
    },
    "own names and places": DATABASE
    | {
        "fullnameOverride": "outbox",
        "image": {"repository": "images.example:5000/relay", "digest": "sha256:" + "0" * 64, "pullPolicy": "Always"},
        "imagePullSecrets": [{"name": "pull"}],
        "commonLabels": {"team": "payments"},
        "commonAnnotations": {"owner": "payments@example"},
        "podLabels": {"zone": "inner"},
        "podAnnotations": {"reloader.stakater.com/auto": "true"},
        "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/relay"}},
        "priorityClassName": "high",
        "nodeSelector": {"kubernetes.io/os": "linux"},
        "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}},
        "extraEnv": [{"name": "OTEL_EXPORTER_OTLP_ENDPOINT", "value": "http://collector:4318"}],
        "extraEnvFrom": [{"secretRef": {"name": "more"}}],
        "extraVolumes": [{"name": "scratch", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        "setup": {"annotations": {"argocd.argoproj.io/hook": "PreSync"}},
        "service": {"type": "LoadBalancer", "port": 80, "annotations": {"internal": "true"}},
        "podDisruptionBudget": {"maxUnavailable": "50%"},
        "strategy": {"type": "Recreate", "rollingUpdate": None},
        "terminationGracePeriodSeconds": 90,
        "web": {"host": "::", "port": 9090},
    },
}
