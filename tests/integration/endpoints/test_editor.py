"""The warnings from adding or changing an endpoint, and the differences reported for a reused idempotency key."""

import dataclasses
import socket
import threading

import pytest

from relay.model.endpoints import EndpointProxy
from relay.operator.endpoints import changes, editor
from relay.operator.endpoints.changes import EndpointFields
from relay.operator.endpoints.editor import EndpointEditor
from tests.support.endpoints.rows import URL, create_endpoint

pytestmark = pytest.mark.usefixtures("names")

FIRST = EndpointFields(URL, ["order.paid", "invoice.sent"], "ERP", {"X-Key": "a"}, '{"path": "$.a", "eq": 1}', "block")


def codes(result):
    return [each.code for each in result.warnings]


async def test_reused_idempotency_key_reports_each_field_that_differs(acme):
    async def differs(fields, secret=None):
        return (await changes.add(acme, fields, secret=secret, idempotency_key="k")).differs

    assert await differs(FIRST, "first-secret") == []
    others = EndpointFields(URL + "2", ["order.paid"], "CRM", {"X-Key": "b"}, '{"path": "$.a", "eq": true}', "skip")
    for name, value in dataclasses.asdict(others).items():
        assert await differs(dataclasses.replace(FIRST, **{name: value})) == [name]
    assert await differs(FIRST, "other-secret") == ["secret"]
    assert await differs(EndpointFields(URL)) == ["topics", "description", "headers", "filter", "on_dead"]


async def test_equivalent_values_and_explicit_defaults_are_not_reported_as_differences(acme):
    respelled = {
        "topics": ["invoice.sent", "order.paid"],
        "headers": {"x-key": "a"},
        "filter": '{"eq":1.0,"path":"$.a"}',
    }
    for key, one, other in (
        ("spelling", FIRST, dataclasses.replace(FIRST, url=URL.replace("http", "HTTP"), **respelled)),
        ("defaults", EndpointFields(URL), EndpointFields(URL, ["*"], "", {}, changes.NO_FILTER, "skip")),
    ):
        await changes.add(acme, one, idempotency_key=key)
        for repeated in (one, other):
            assert (await changes.add(acme, repeated, idempotency_key=key)).differs == []


async def test_host_with_only_blocked_addresses_gets_the_same_warning_as_an_unknown_host(acme, names, monkeypatch):
    monkeypatch.setattr(editor, "_DNS_TIMEOUT_S", 60.0)
    names |= {"intranet.test": ["10.1.2.3"], "mixed.test": ["10.1.2.3", "127.0.0.1"]}
    refused, unknown, mixed = [
        await EndpointEditor().add(acme, EndpointFields(f"https://{host}.test/"))
        for host in ("intranet", "unknown", "mixed")
    ]
    assert (refused.created, codes(refused), codes(mixed)) == (True, ["no_allowed_address"], [])
    assert refused.warnings == unknown.warnings


async def test_dns_timeout_saves_the_url_without_a_warning(acme, monkeypatch):
    name, released, resolve = await create_endpoint(acme), threading.Event(), socket.getaddrinfo

    def hang(host, *arguments, **options):
        if host == b"slow.test":
            released.wait()
        return resolve(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    monkeypatch.setattr(editor, "_DNS_TIMEOUT_S", 0.01)
    try:
        changed = await EndpointEditor().change(acme, name, EndpointFields("https://slow.test/"))
    finally:
        released.set()
    assert (changed.url, changed.warnings) == ("https://slow.test/", [])


async def test_duplicate_url_warning_applies_only_to_other_endpoints_of_the_same_tenant(acme, globex):
    await create_endpoint(globex)
    first, repeated = [await EndpointEditor().add(acme, EndpointFields(URL), idempotency_key="k") for _ in range(2)]
    assert (
        codes(first)
        == codes(repeated)
        == codes(await EndpointEditor().change(acme, first.endpoint.name, EndpointFields(URL)))
        == []
    )
    second = await EndpointEditor().add(acme, EndpointFields(URL))
    assert codes(second) == ["duplicate_url"]
    assert first.endpoint.name in second.warnings[0].text
    assert codes(await EndpointEditor().change(acme, await create_endpoint(acme, URL + "2"), EndpointFields(URL))) == [
        "duplicate_url"
    ]


async def test_origin_change_warns_if_it_removes_the_headers(acme):
    name = await create_endpoint(acme, headers={"X-Key": "a"})
    for fields, expected in (
        (EndpointFields("http://127.0.0.1:9/other"), []),
        (EndpointFields("http://127.0.0.1:10/", headers={"X-Key": "b"}), []),
        (EndpointFields("https://127.0.0.1:10/"), ["headers_removed"]),
        (EndpointFields("https://127.0.0.1:11/"), []),
    ):
        assert codes(await EndpointEditor().change(acme, name, fields)) == expected


@pytest.mark.parametrize(("enforces", "warned"), [(False, ["no_allowed_address"]), (True, [])])
async def test_unknown_host_gets_no_warning_if_the_proxy_enforces_the_egress_policy(acme, enforces, warned):
    proxy = EndpointProxy("http://127.0.0.1:1", "http://127.0.0.1:1/", enforces)
    scope = dataclasses.replace(acme, policy=dataclasses.replace(acme.policy, proxy=proxy))
    assert codes(await EndpointEditor().add(scope, EndpointFields("https://unknown.test/"))) == warned
