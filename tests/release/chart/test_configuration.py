"""The relay accepts the configuration that the chart renders, for every set of values in MATRIX."""

import json
from pathlib import Path

import pytest

from relay.config import load
from relay.errors import ConfigError
from relay.model.body import NO_BODY
from relay.model.destination import RequestTemplate
from tests.release.chart.configuration import MOUNT, SECRET_VALUES, load_pod_settings
from tests.release.chart.pod import pod_specs
from tests.support.chart.helm import Engine, Helm4, RenderError
from tests.support.chart.matrix import BILLING, DATABASE, MATRIX


@pytest.mark.parametrize("row", MATRIX)
def test_every_pod_gets_a_valid_configuration(row: str, tmp_path: Path) -> None:
    rendered = Helm4().render(MATRIX[row])
    for number, owner in enumerate(pod_specs(rendered)):
        settings = load_pod_settings(rendered, owner, tmp_path / str(number), SECRET_VALUES)
        destinations = {} if owner == "Deployment relay-portal" else MATRIX[row].get("destinations", {})
        assert settings.destination_names() == set(destinations)
        if not owner.endswith(("-setup", "-served", "-deliver")):
            assert {each.name for each in settings.resolved_destinations()} == set(destinations)


@pytest.mark.parametrize("row", MATRIX)
def test_probes_port_and_grace_period_match_the_relay_settings(row: str, tmp_path: Path) -> None:
    rendered = Helm4().render(MATRIX[row])
    owner = next(name for name in pod_specs(rendered) if name.startswith("Deployment"))
    settings, pod = load_pod_settings(rendered, owner, tmp_path, SECRET_VALUES), pod_specs(rendered)[owner]
    container = pod["containers"][0]
    assert container["ports"] == [{"name": "web", "containerPort": settings.web.port}]
    assert {container[probe]["httpGet"]["port"] for probe in container if probe.endswith("Probe")} == {"web"}
    assert settings.web.host in {"0.0.0.0", "::"}
    assert pod["terminationGracePeriodSeconds"] == settings.replica.termination_grace_s


def test_destination_discard_rules_reach_the_relay_settings(tmp_path: Path) -> None:
    tests = [{"path": "$.total", "gte": 1_000_000}, {"not": {"path": "$.kind", "in": ["test", False, None]}}]
    rules = {"max_age_s": "1h", "latest_only": ["price.*"], "filter": {"all": tests}}
    rendered = Helm4().render(DATABASE | {"destinations": {"billing": BILLING | rules}})
    owner = next(name for name in pod_specs(rendered) if name.startswith("Deployment"))
    [billing] = load_pod_settings(rendered, owner, tmp_path, SECRET_VALUES).resolved_destinations()
    assert (billing.max_age_s, billing.latest_only) == (3_600, ("price.*",))
    assert json.loads(billing.filter.text) == rules["filter"]


def test_destination_request_templates_reach_the_relay_settings(tmp_path: Path) -> None:
    requests = {"a.deleted": {"method": "DELETE", "path": "/{entity_id}", "also_delivered": [404]}, "*": {}}
    rendered = Helm4().render(DATABASE | {"destinations": {"billing": BILLING | {"requests": requests}}})
    [billing] = load_pod_settings(rendered, "Deployment relay", tmp_path, SECRET_VALUES).resolved_destinations()
    assert billing.requests == (RequestTemplate("a.deleted", "DELETE", "/{entity_id}", (404,)), RequestTemplate("*"))


def test_body_template_keeps_its_fields_numbers_and_secrets_when_rendered(tmp_path: Path) -> None:
    body = {"a": ['{$.a|"b"} {{c}}', 1_000_000, 0.5, True, {}, []], "on": "1.0", "key": BILLING["secrets"][0]}
    requests = {"a": {"body": body, "content_type": "a/b"}, "b": {"send_body": False}}
    rendered = Helm4().render(DATABASE | {"destinations": {"billing": BILLING | {"requests": requests}}})
    [billing] = load_pod_settings(rendered, "Deployment relay", tmp_path, SECRET_VALUES).resolved_destinations()
    first, second = billing.requests
    assert first.body.text == json.dumps(body | {"key": "[withheld]"}, sort_keys=True)
    assert (first.content_type, second.body) == ("a/b", NO_BODY)


def test_database_replica_and_destination_values_reach_the_relay_settings(tmp_path: Path) -> None:
    rendered = Helm4().render(MATRIX["rich destinations"])
    settings = load_pod_settings(rendered, "Deployment relay", tmp_path, SECRET_VALUES)
    billing, search = settings.destinations["billing"], settings.destinations["search"]
    assert settings.database.dsn.text() == SECRET_VALUES["relay-database"]
    assert settings.database.listen_dsn is not None
    assert settings.replica.payload_budget_bytes == 1 << 30
    assert settings.registry.generation == 7
    assert (billing.retry.max_attempts, billing.rate_per_s, len(billing.secrets)) == (20, 50, 2)
    assert billing.tls.client_key_file == f"{tmp_path}{MOUNT}/secrets/relay-client/tls.key"
    assert (search.on_dead, search.egress, search.deadline_s) == ("skip", ("10.0.0.0/8",), 30)
    assert (tmp_path / "run/relay/secrets/database-ca/ca.crt").exists()


@pytest.mark.parametrize("deadline_s", [9, 14.9, 15, 20, 45, 60])
@pytest.mark.parametrize("drain_s", [10, 20, 25, 50])
@pytest.mark.parametrize("lease_s", [20, 50, 90])
def test_chart_and_relay_reject_the_same_deadline_drain_and_lease_combinations(
    engine: Engine, deadline_s: float, drain_s: float, lease_s: float, tmp_path: Path
) -> None:
    config = {"replica": {"drain_s": drain_s, "lease_s": lease_s}, "defaults": {"deadline_s": deadline_s}}
    stated = {"database": {"dsn": "host=db"}, **config}
    (tmp_path / "relay.yaml").write_text(
        json.dumps(stated | {"replica": config["replica"] | {"termination_grace_s": 99}})
    )
    try:
        load(tmp_path / "relay.yaml", {})
        taken = True
    except ConfigError:
        taken = False
    try:
        engine.render({"config": stated})
        rendered = True
    except RenderError:
        rendered = False
    assert rendered == taken
