"""The chart rejects an invalid value with its path, and conflicting values with an explanation."""

from typing import Any

import pytest
import yaml

from tests.support.chart.helm import CHART, Engine, RenderError
from tests.support.chart.matrix import BACKLOG, BILLING, DATABASE

Values = dict[str, Any]

WRONG: dict[str, Values] = {
    # Only a parent chart can disable this chart.
    "enabled": {"enabled": False},
    "replicas": {"replicas": 3},
    "replicaCount": {"replicaCount": "3"},
    "image.tag": {"image": {"tag": "latest"}},
    "image.repository": {"image": {"repository": "relay:1"}},
    "image.digest": {"image": {"digest": "0123"}},
    "database.password": {"database": {"password": "secret"}},
    "destinations.billing.deadlines_s": {"destinations": {"billing": BILLING | {"deadlines_s": 3}}},
    "destinations.billing.url": {"destinations": {"billing": {"url": "ftp://x"}}},
    "destinations.billing": {"destinations": {"billing": {"topics": ["*"]}}},
    "destinations.billing.secrets.0": {"destinations": {"billing": BILLING | {"secrets": ["whsec_abc"]}}},
    "destinations.billing.on_dead": {"destinations": {"billing": BILLING | {"on_dead": "stop"}}},
    "destinations.billing.filter": {"destinations": {"billing": BILLING | {"filter": {"path": "$.a", "above": 1}}}},
    "destinations.Billing": {"destinations": {"Billing": BILLING}},
    "config.replica.drain": {"config": {"replica": {"drain": 10}}},
    "config.replica.termination_grace_s": {"config": {"replica": {"termination_grace_s": 10}}},
    "config.replica.lease_s": {"config": {"replica": {"lease_s": "60 moons"}}},
    "config.destinations": {"config": {"destinations": {}}},
    "config.databases": {"config": {"databases": {}}},
    "databases.named.north": {"databases": {"named": {"north": {"existingSecret": "north"}}}},
    "databases.listed": {"databases": {"listed": {"dsn": "host=db"}}},
    "migrate.databases.listed": {"migrate": {"databases": {"listed": {"dsn": "host=db"}}}},
    "config.web.port": {"config": {"web": {"port": 1}}},
    "resources.limits": {"resources": {"limits": None}},
    "terminationGracePeriodSeconds": {"terminationGracePeriodSeconds": 9},
    "web.port": {"web": {"port": 0}},
    "serviceMonitor.interval": {"serviceMonitor": {"interval": "15"}},
    "podDisruptionBudget.maxUnavailable": {"podDisruptionBudget": {"maxUnavailable": "half"}},
    "extraFiles.0": {"extraFiles": ["secret"]},
    "sync.retire.0": {"sync": {"retire": ["Old Search"]}},
}

NORTH: Values = {"databases": {"named": {"north": {"dsn": "host=north"}}}}
SEVERAL: Values = NORTH | {"database": {}}
CONTRADICTORY: dict[str, Values] = {
    "database.existingSecret is for a single database": NORTH,
    "config.database.dsn is for a single database": SEVERAL | {"config": {"database": {"dsn": "host=db"}}},
    "migrate.existingSecret is for a single database": SEVERAL | {"migrate": {"existingSecret": "owner"}},
    "autoscaling.keda queries a single database": SEVERAL
    | {"autoscaling": {"enabled": True, "keda": {"enabled": True}}},
    "autoscaling.keda queries the database and would keep it awake": {
        "autoscaling": {"enabled": True, "keda": {"enabled": True}},
        "config": {"database": {"sleep_after_s": "1m"}},
    },
    "test.database is west, which is not defined in databases.named": SEVERAL | {"test": {"database": "west"}},
    "migrate.databases.named contains west, which is not defined in databases.named": SEVERAL
    | {"migrate": {"databases": {"named": {"west": {"dsn": "host=west"}}}}},
    "migrate.databases.listed needs databases.listed": SEVERAL
    | {"migrate": {"databases": {"listed": {"base_dsn": "host=db"}}}},
    "setup.skipUnreachable applies only to multiple databases": {"setup": {"skipUnreachable": True}},
    "no database: set database.existingSecret": {"database": {"existingSecret": ""}},
    "database.existingSecret and config.database.dsn are both set": {"config": {"database": {"dsn": "host=db"}}},
    "terminationGracePeriodSeconds is 34 s, but must be at least 35 s: config.replica.drain_s (25 s)": {
        "terminationGracePeriodSeconds": 34,
        "config": {"replica": {"drain_s": 25}},
    },
    "terminationGracePeriodSeconds is 65 s, but must be at least 65.5 s: config.replica.drain_s (55.5 s)": {
        "terminationGracePeriodSeconds": 65,
        "config": {"replica": {"drain_s": 55.5}},
    },
    "config.defaults.deadline_s is 15 s, but must be less than 15 s: config.replica.drain_s (20 s) minus 5 s": {
        "config": {"replica": {"drain_s": 20}}
    },
    "config.defaults.deadline_s is 55 s, but must be less than 55 s: config.replica.lease_s (60 s) minus 5 s": {
        "config": {"defaults": {"deadline_s": 55}, "replica": {"drain_s": 61}}
    },
    "destinations.billing.deadline_s is 20 s, but must be less than 20 s: config.replica.drain_s (25 s) minus 5 s": {
        "destinations": {"billing": BILLING | {"deadline_s": 20}}
    },
    "destinations.billing.deadline_s is 90 s, but must be less than 85.5 s: config.replica.drain_s (90.5 s)": {
        "destinations": {"billing": BILLING | {"deadline_s": "1.5 min"}},
        "config": {"replica": {"drain_s": "1m30s500ms", "lease_s": "1h"}},
    },
    "autoscaling.minReplicas (9) is greater than autoscaling.maxReplicas (8)": {
        "autoscaling": {"enabled": True, "minReplicas": 9}
    },
    "autoscaling.enabled needs autoscaling.targetCPU, autoscaling.metrics or autoscaling.keda.enabled": {
        "autoscaling": {"enabled": True, "targetCPU": None}
    },
    "autoscaling.metrics and autoscaling.keda.enabled are both set": {
        "autoscaling": {"enabled": True, "metrics": [BACKLOG], "keda": {"enabled": True}}
    },
    "autoscaling.keda needs autoscaling.keda.existingSecret or database.existingSecret": {
        "database": {"existingSecret": ""},
        "config": {"database": {"dsn": "host=db"}},
        "autoscaling": {"enabled": True, "keda": {"enabled": True}},
    },
    "serviceMonitor.enabled needs service.enabled": {
        "serviceMonitor": {"enabled": True},
        "service": {"enabled": False},
    },
}


@pytest.mark.parametrize("path", WRONG)
def test_invalid_value_is_rejected_with_its_path(engine: Engine, path: str) -> None:
    with pytest.raises(RenderError) as refused:
        engine.render(DATABASE | WRONG[path])
    text = str(refused.value)
    whole, (above, _, key) = path.replace(".", "/"), path.rpartition(".")
    assert f"'/{whole}'" in text or (f"at '{'/' * bool(above)}{above.replace('.', '/')}'" in text and key in text)


@pytest.mark.parametrize("message", CONTRADICTORY)
def test_conflicting_values_fail_the_render_with_an_explanation(engine: Engine, message: str) -> None:
    with pytest.raises(RenderError) as refused:
        engine.render(DATABASE | CONTRADICTORY[message])
    assert message in str(refused.value)


def test_minimum_grace_period_for_drain_s_is_accepted(engine: Engine) -> None:
    assert engine.render(DATABASE | {"terminationGracePeriodSeconds": 35, "config": {"replica": {"drain_s": 25}}})


def test_grace_period_is_not_checked_against_the_deadline_if_drain_s_is_unset(engine: Engine) -> None:
    assert engine.render(DATABASE | {"terminationGracePeriodSeconds": 10, "config": {"defaults": {"deadline_s": 30}}})


def _empty_as_null(values: Values) -> Values:
    nested = {key: _empty_as_null(value) for key, value in values.items() if isinstance(value, dict)}
    nulls = {key: None for key, value in values.items() if value in ({}, [])}
    return {key: value for key, value in nested.items() if value} | nulls


def test_null_value_is_treated_as_an_empty_list_or_mapping(engine: Engine) -> None:
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    nulls = _empty_as_null(defaults)
    assert {"destinations", "config", "sync"} < nulls.keys()
    assert engine.render(DATABASE | nulls) == engine.render(DATABASE)
