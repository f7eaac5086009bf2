"""The portal runs in its own pods, and its Ingress, HTTPRoute and Service expose only the portal."""

import json
from pathlib import Path

import pytest

from relay.config.endpoints.schemas import load_schemas
from tests.release.chart.configuration import SECRET_VALUES, load_pod_settings
from tests.release.chart.pod import get_manifest, pod_specs
from tests.support.chart.helm import Engine, Helm4, RenderError
from tests.support.chart.matrix import DATABASE, MATRIX
from tests.support.topic_schemas import ORDER, load_valid

VALUES = MATRIX["portal"]
NAME = "relay-portal"


def test_portal_ingress_and_route_expose_only_the_portal_port(engine: Engine) -> None:
    rendered = engine.render(VALUES)
    [rule] = get_manifest(rendered, "Ingress", NAME)["spec"]["rules"]
    [path] = rule["http"]["paths"]
    route = get_manifest(rendered, "HTTPRoute", NAME)["spec"]
    service = get_manifest(rendered, "Service", NAME)["spec"]
    [container] = pod_specs(rendered)[f"Deployment {NAME}"]["containers"]

    assert (rule["host"], path["path"], route["hostnames"]) == ("app.example", "/webhooks", ["app.example"])
    assert path["backend"] == {"service": {"name": NAME, "port": {"name": "portal"}}}
    assert [each["backendRefs"] for each in route["rules"]] == [[{"name": NAME, "port": 8081}]]
    assert service["ports"] == [{"name": "portal", "port": 8081, "targetPort": "portal"}]
    assert container["ports"] == [{"name": "portal", "containerPort": 8081}]
    assert container["args"] == ["portal", "--host", "0.0.0.0", "--port", "8081"]


@pytest.mark.parametrize("kind", ["Service", "PodDisruptionBudget"])
@pytest.mark.parametrize("name", ["relay", NAME])
def test_selectors_match_either_portal_pods_or_replica_pods(kind: str, name: str) -> None:
    rendered = Helm4().render(VALUES)
    selector = get_manifest(rendered, kind, name)["spec"]["selector"]
    matched = [
        each["metadata"]["name"]
        for each in rendered
        if each["kind"] == "Deployment"
        and selector.get("matchLabels", selector).items() <= each["spec"]["template"]["metadata"]["labels"].items()
    ]
    assert matched == [name]


def test_portal_pods_mount_only_the_database_and_key_secrets() -> None:
    volumes = pod_specs(Helm4().render(VALUES))[f"Deployment {NAME}"]["volumes"]
    sources = [source for each in volumes for source in each.get("projected", {}).get("sources", [])]
    assert {source["secret"]["name"] for source in sources if "secret" in source} == {"relay-database", "relay-keys"}


def test_replicas_get_the_portal_url_but_do_not_serve_the_portal(tmp_path: Path) -> None:
    settings = load_pod_settings(Helm4().render(VALUES), "Deployment relay", tmp_path, SECRET_VALUES)
    assert (settings.portal.url, settings.portal.port) == ("https://app.example/webhooks", 0)


def test_network_policy_opens_the_portal_port_only_on_portal_pods() -> None:
    rendered = Helm4().render(VALUES)
    policy = get_manifest(rendered, "NetworkPolicy", NAME)["spec"]
    assert policy["podSelector"] == get_manifest(rendered, "Deployment", NAME)["spec"]["selector"]
    assert policy["ingress"] == [{"ports": [{"port": 8081}], "from": VALUES["portal"]["networkPolicy"]["from"]}]


def test_portal_without_a_url_is_rejected(engine: Engine) -> None:
    with pytest.raises(RenderError, match=r"config\.portal\.url"):
        engine.render(DATABASE | {"portal": {"enabled": True}})


@pytest.mark.parametrize("schema", [ORDER, {"configMapKeyRef": {"name": "schemas", "key": "order.json"}}])
def test_portal_pods_get_topic_schemas(engine: Engine, schema: object, tmp_path: Path) -> None:
    endpoints = VALUES["config"]["endpoints"] | {"topics": {"order.paid": {"schema": schema}}}
    rendered = engine.render(VALUES | {"config": VALUES["config"] | {"endpoints": endpoints}})
    content = SECRET_VALUES | {"schemas": json.dumps(ORDER)}
    settings = load_pod_settings(rendered, f"Deployment {NAME}", tmp_path, content)
    assert load_schemas(settings.endpoints.topics) == (load_valid({"order.paid": ORDER}), [])
