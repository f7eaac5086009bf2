"""The chart with `sleep_after_s` set: wake tokens, wake URLs and network policies."""

from pathlib import Path

import pytest

from relay.config import load
from tests.release.chart.configuration import SECRET_VALUES, build_pod_environment, load_pod_settings
from tests.release.chart.pod import get_manifest, pod_specs
from tests.release.chart.values import SLEEP_VALUES, TOKEN, WITH_PORTAL
from tests.support.chart.helm import Engine, Helm4
from tests.support.configuration import merge_groups

OWN_ADDRESS = {"config": merge_groups(WITH_PORTAL["config"], {"web": {"wake_url": "https://own.example"}})}


def test_replicas_get_the_wake_token_from_its_secret(tmp_path: Path) -> None:
    settings = load_pod_settings(
        Helm4().render(SLEEP_VALUES), "Deployment relay", tmp_path, SECRET_VALUES | {"relay-wake": TOKEN}
    )
    assert (settings.database.sleep_after_s, settings.web.wake_token.text()) == (60, TOKEN)


@pytest.mark.parametrize(
    "owner", ["Deployment relay", "Deployment relay-portal", "Pod relay-check", "Pod relay-deliver"]
)
def test_pods_send_wake_requests_to_the_service(engine: Engine, tmp_path: Path, owner: str) -> None:
    rendered = engine.render(WITH_PORTAL | {"test": {"destination": "billing"}, "migrate": {"existingSecret": "owner"}})
    address = load_pod_settings(
        rendered, owner, tmp_path, SECRET_VALUES | {"relay-wake": TOKEN}
    ).resolved_wake_address()
    namespace = get_manifest(rendered, "Service", "relay")["metadata"]["namespace"]
    assert (address.url, address.token) == (f"http://relay.{namespace}.svc:8080", TOKEN)


@pytest.mark.parametrize(
    ("changed", "owner", "url"),
    [
        (OWN_ADDRESS, "Deployment relay-portal", "https://own.example"),
        ({"service": {"enabled": False}}, "Deployment relay", None),
        ({}, "Job relay-sync", None),
    ],
    ids=["an address in the values", "no Service", "a hook"],
)
def test_default_wake_url_is_not_set_for_hooks_without_a_service_or_if_overridden(
    tmp_path: Path, changed: dict, owner: str, url: str | None
) -> None:
    assert load_pod_settings(Helm4().render(WITH_PORTAL | changed), owner, tmp_path, SECRET_VALUES).web.wake_url == url


def test_portal_mounts_only_the_secrets_for_the_database_the_keys_and_the_wake_token() -> None:
    volumes = pod_specs(Helm4().render(WITH_PORTAL))["Deployment relay-portal"]["volumes"]
    sources = [source for each in volumes for source in each.get("projected", {}).get("sources", [])]
    secrets = {source["secret"]["name"] for source in sources if "secret" in source}
    assert secrets == {"relay-database", "relay-keys", "relay-wake"}


def test_network_policy_lets_the_releases_pods_reach_the_replicas(engine: Engine) -> None:
    rendered = engine.render(SLEEP_VALUES | {"service": {"port": 80}})
    policy, ports = get_manifest(rendered, "NetworkPolicy")["spec"], [{"port": 8080}]
    replicas = {"matchLabels": get_manifest(rendered, "Service")["spec"]["selector"]}
    assert {"ports": ports, "to": [{"podSelector": replicas}]} in policy["egress"]
    assert {"ports": ports, "from": [{"podSelector": policy["podSelector"]}]} in policy["ingress"]


def test_network_policy_lets_the_application_reach_the_services_target_port(engine: Engine) -> None:
    rendered = engine.render(SLEEP_VALUES)
    [exposed] = get_manifest(rendered, "Service")["spec"]["ports"]
    [port] = pod_specs(rendered)["Deployment relay"]["containers"][0]["ports"]
    rule, _ = get_manifest(rendered, "NetworkPolicy")["spec"]["ingress"]
    assert (exposed["port"], exposed["targetPort"]) == (8080, port["name"])
    assert rule == {"ports": [{"port": port["containerPort"]}], "from": SLEEP_VALUES["networkPolicy"]["from"]}


def test_wake_url_in_the_environment_overrides_the_default(tmp_path: Path) -> None:
    """A container's `env` takes precedence over its `envFrom`, so the chart must not set the variable itself."""
    environment = build_pod_environment(Helm4().render(SLEEP_VALUES), "Deployment relay", tmp_path, SECRET_VALUES)
    assert (
        load(environ={"RELAY_WEB_WAKE_URL": "https://own.example"} | environment).web.wake_url == "https://own.example"
    )
