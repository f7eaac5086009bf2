"""The chart with customer endpoints enabled through `config.endpoints`."""

import json
from pathlib import Path

import pytest

from tests.release.chart.configuration import SECRET_VALUES, load_pod_settings
from tests.release.chart.pod import get_manifest
from tests.support.chart.helm import Engine, Helm4, RenderError
from tests.support.chart.matrix import DATABASE, ENDPOINTS, Values
from tests.support.endpoints.installation import KEY


def values(section: Values, **others: object) -> Values:
    return DATABASE | {"config": {"endpoints": ENDPOINTS | section}} | others


@pytest.mark.parametrize("owner", ["Job relay-sync", "Deployment relay"])
def test_sync_and_replicas_get_the_endpoint_settings_and_encryption_key(
    engine: Engine, owner: str, tmp_path: Path
) -> None:
    settings = load_pod_settings(engine.render(values({})), owner, tmp_path, SECRET_VALUES | {"relay-endpoints": KEY})
    policy = settings.resolved_endpoints()
    assert policy.keys == (bytes(range(32)),)
    assert [each.example for each in policy.topics] == [
        json.dumps(ENDPOINTS["topics"]["order.paid"]["example"], sort_keys=True)
    ]


@pytest.mark.parametrize("restarts", [True, False])
def test_changing_the_endpoint_settings_replaces_the_pods(*, restarts: bool) -> None:
    before, after = (
        get_manifest(Helm4().render(values(section, restartOnConfigChange=restarts)), "Deployment")["spec"]["template"]
        for section in ({}, {"max_per_tenant": 5})
    )
    assert before != after


@pytest.mark.parametrize(
    ("section", "why"),
    [
        ({"keys": []}, "config.endpoints needs keys and topics"),
        ({"topics": {}}, "config.endpoints needs keys and topics"),
        ({"keys": [KEY]}, "keys"),
        ({"deadline_s": 20}, "config.endpoints.deadline_s is 20 s, but must be less than 20 s"),
    ],
)
def test_invalid_endpoint_settings_fail_the_render(section: Values, why: str) -> None:
    with pytest.raises(RenderError, match=why):
        Helm4().render(values(section))


@pytest.mark.parametrize(
    ("egress", "networks", "private"),
    [
        ("public", ["0.0.0.0/0", "2000::/3"], False),
        ("any", ["0.0.0.0/0", "::/0"], True),
        (["10.0.0.0/8", "192.0.2.7", "2001:db8::7"], ["10.0.0.0/8", "192.0.2.7/32", "2001:db8::7/128"], True),
    ],
)
def test_network_policy_allows_endpoint_addresses_in_addition_to_receivers(
    egress: object, networks: list[str], *, private: bool
) -> None:
    policy = {"enabled": True, "receiverTo": [{"podSelector": {}}]}
    rendered = Helm4().render(values({"egress": egress}, networkPolicy=policy))
    *_, receivers, endpoints = get_manifest(rendered, "NetworkPolicy")["spec"]["egress"]
    assert (receivers["to"], endpoints["ports"]) == (policy["receiverTo"], [{"port": 443}])
    assert [each["ipBlock"]["cidr"] for each in endpoints["to"]] == networks
    assert ("10.0.0.0/8" not in endpoints["to"][0]["ipBlock"].get("except", [])) == private


def test_empty_endpoint_ports_list_allows_every_tcp_port() -> None:
    rendered = Helm4().render(values({}, networkPolicy={"enabled": True, "endpointPorts": []}))
    assert get_manifest(rendered, "NetworkPolicy")["spec"]["egress"][-1]["ports"] == [{"protocol": "TCP"}]


PROXY = {
    "proxy": {"secretKeyRef": {"name": "relay-proxy", "key": "url"}},
    "proxy_test_url": "https://www.shop.example/",
}


def test_network_policy_allows_the_proxy_instead_of_endpoint_addresses(engine: Engine) -> None:
    squid = [{"podSelector": {"matchLabels": {"app": "squid"}}}]
    rendered = engine.render(values(PROXY, networkPolicy={"enabled": True, "proxyTo": squid}))
    _dns, _database, _receivers, last = get_manifest(rendered, "NetworkPolicy")["spec"]["egress"]
    assert last == {"ports": [{"port": 3128}], "to": squid}


@pytest.mark.parametrize("owner", ["Deployment relay", "Deployment relay-portal"])
def test_replicas_and_portal_get_the_endpoint_proxy_setting(owner: str, tmp_path: Path) -> None:
    url, given = "http://relay:secret@squid:3128", values(PROXY, portal={"enabled": True})
    given["config"]["portal"] = {"url": "https://app.example/webhooks"}
    content = SECRET_VALUES | {"relay-endpoints": KEY, "relay-proxy": url}
    assert load_pod_settings(Helm4().render(given), owner, tmp_path, content).resolved_endpoints().proxy.url == url
