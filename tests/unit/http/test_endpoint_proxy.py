"""Endpoints behind a proxy: which address the proxy is asked to connect to, and whether it caused a failure."""

import asyncio
import contextlib
import ssl
from dataclasses import dataclass, replace

import pytest
import trustme

from relay.errors import ProxyDownError
from relay.http.endpoints.proxied_sender import ProxiedSender
from relay.http.endpoints.proxy_dial import MAX_ADDRESSES
from relay.model.delivery import ErrorClass, RequestError, Response
from relay.model.destination import Destination, Tls
from relay.model.endpoints import EndpointProxy
from relay.rules.connection_budget import extra_sockets
from tests.support import fake_dns
from tests.support.ports import free_port
from tests.support.proxies.connect import OUTAGES, PASSWORD, ConnectProxy
from tests.support.receiver import HEADERS, OK, Receiver, keep_responding, raw_receiver, respond_with

# Use a fake resolver, so that no test queries a real name server.
names = fake_dns.names
pytestmark = pytest.mark.usefixtures("names")

ALLOWED, FORBIDDEN = ("127.0.0.0/28", "::1/128"), "127.0.0.99"
# A short timeout, for the tests that wait for a timeout to expire.
SHORT_S = 0.6
PATIENT = {"connect_timeout_s": 60.0, "deadline_s": 120.0}


@dataclass
class ProxiedRoute:
    proxy: ConnectProxy
    site: Receiver
    sender: ProxiedSender
    template: Destination
    changes: asyncio.Queue

    async def send(self, url):
        return await self.sender.send(replace(self.template, url=url), HEADERS, b"{}")


@contextlib.asynccontextmanager
async def proxied_route(*, enforces=False, proxy_tls=None, **settings):
    template, changes = Destination("endpoints", "", egress=ALLOWED, **PATIENT | settings), asyncio.Queue()
    async with ConnectProxy(proxy_tls) as proxy, Receiver() as site:
        through = EndpointProxy(proxy.url, site.url("/test"), enforces)
        async with ProxiedSender(1_000, through, template, changes.put_nowait) as sender:
            yield ProxiedRoute(proxy, site, sender, template, changes)


@pytest.fixture
def certified(tmp_path):
    """Returns a server TLS context for hooks.test and 127.0.0.1, and the `Tls` settings that trust it."""
    ca, server = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    ca.issue_cert("hooks.test", "127.0.0.1").configure_cert(server)
    return server, Tls(ca_file=str(tmp_path / "ca.pem"))


@pytest.mark.parametrize("secure_proxy", [False, True])
@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_proxy_gets_the_validated_ip_address_and_the_receiver_gets_its_host_name(
    names, certified, scheme, secure_proxy
):
    (server, tls), heads = certified, []
    names["hooks.test"] = [FORBIDDEN, "127.0.0.1"]

    async def handler(connection):
        while True:
            heads.append((await connection.request())[0])
            await connection.write(OK)

    async with (
        proxied_route(tls=tls, proxy_tls=server if secure_proxy else None) as route,
        raw_receiver(handler, tls=server if scheme == "https" else None) as host,
    ):
        for _ in range(2):
            assert (await route.send(f"{scheme}://hooks.test:{host.port}/hook")).status == 200
    assert route.proxy.asked == [f"127.0.0.1:{host.port}"]
    assert heads[0].startswith(f"POST /hook HTTP/1.1\r\nHost: hooks.test:{host.port}\r\n".encode())
    assert b"proxy" not in heads[0].lower()


async def test_certificate_is_verified_against_the_host_name_instead_of_the_ip_address(names, certified):
    server, tls = certified
    names["other.test"] = ["127.0.0.1"]
    async with proxied_route(tls=tls) as route, raw_receiver(keep_responding, tls=server) as host:
        assert (await route.send(f"https://other.test:{host.port}/")).error_class is ErrorClass.TLS


@pytest.mark.parametrize(("host", "enforces"), [("inside.test", False), (FORBIDDEN, False), (FORBIDDEN, True)])
@pytest.mark.linux
async def test_forbidden_address_is_never_requested_from_the_proxy(names, host, enforces):
    names["inside.test"] = [FORBIDDEN]
    async with proxied_route(enforces=enforces) as route, Receiver(host=FORBIDDEN) as inside:
        result = await route.send(f"http://{host}:{inside.port}/")
    assert (result.error_class, route.proxy.asked, inside.arrivals) == (ErrorClass.EGRESS, [], [])


async def test_proxy_that_enforces_the_egress_policy_gets_the_host_name():
    async with proxied_route(enforces=True) as route, Receiver() as host:
        route.proxy.names["hooks.test"] = "127.0.0.1"
        assert (await route.send(f"http://hooks.test:{host.port}/")).status == 204
    assert route.proxy.asked == [f"hooks.test:{host.port}"]


@pytest.mark.parametrize("spare_sockets", [True, False])
@pytest.mark.linux
async def test_working_address_is_reached_despite_hanging_and_refusing_addresses(names, spare_sockets, start_clock):
    names["hooks.test"] = ["::1", "127.0.0.2", "127.0.0.1"]
    async with proxied_route() as route, Receiver() as host:
        route.proxy.for_host["[::1]"] = "silent"
        with route.sender.pool.extra_sockets(0 if spare_sockets else extra_sockets(route.sender.pool.size)):
            attempt = asyncio.create_task(route.send(f"http://hooks.test:{host.port}/"))
            await route.proxy.wait_for_requests(1)
            start_clock()
            assert (await attempt).status == 204
    assert route.proxy.asked[0] == f"[::1]:{host.port}"
    assert len(host.arrivals) == 1


@pytest.mark.linux
async def test_proxy_is_asked_for_at_most_max_addresses_of_a_host(names):
    names["hooks.test"], port = [f"127.0.0.{number}" for number in range(2, 14)], free_port()
    async with proxied_route() as route:
        assert isinstance(await route.send(f"http://hooks.test:{port}/"), RequestError)
    assert sum(each.endswith(f":{port}") for each in route.proxy.asked) == MAX_ADDRESSES


@pytest.mark.parametrize("outage", OUTAGES)
async def test_proxy_outage_raises_proxy_down_error_and_is_never_bypassed(certified, outage):
    server, tls = certified
    async with (
        proxied_route(tls=tls, connect_timeout_s=SHORT_S if outage == "silent" else 60.0) as route,
        raw_receiver(keep_responding, tls=server) as host,
    ):
        url = f"https://127.0.0.1:{host.port}/"
        await route.proxy.fail(outage)
        with pytest.raises(ProxyDownError) as raised:
            await route.send(url)
        fault = await route.changes.get()
        assert (host.connections, route.site.arrivals) == ([], [])
        assert fault.is_total_outage == (outage in {"refused", "hangs up", 407})
        assert "proxy" not in str(raised.value)
        assert PASSWORD not in f"{raised.value!r} {raised.value.why} {fault}"

        await route.proxy.work()

        assert await route.changes.get() is None
        route.template = replace(route.template, connect_timeout_s=60.0)
        assert isinstance(await route.send(url), Response)


async def test_proxy_with_an_untrusted_certificate_counts_as_down_and_gets_no_request(certified):
    async with proxied_route(proxy_tls=certified[0]) as route:
        with pytest.raises(ProxyDownError):
            await route.send(route.site.url())
        assert "TLS handshake" in (await route.changes.get()).why
    assert route.proxy.asked == []


async def test_proxy_failure_during_a_request_raises_proxy_down_error():
    async with proxied_route() as route:

        async def handler(connection):
            await connection.request()
            await route.proxy.fail("refused")

        async with raw_receiver(handler) as host:
            with pytest.raises(ProxyDownError):
                await route.send(f"http://127.0.0.1:{host.port}/")


async def test_proxy_that_hangs_but_recovers_before_the_timeout_raises_proxy_down_error():
    async with proxied_route(connect_timeout_s=2 * SHORT_S) as route:
        await route.proxy.fail("silent")
        attempt = asyncio.create_task(route.send(route.site.url()))
        await route.proxy.wait_for_requests(2)
        await route.proxy.work()
        with pytest.raises(ProxyDownError):
            await attempt


@pytest.mark.parametrize("refusal", [401, 403, 407, "forbids", 500, 502, 503, 504, "hangs up"])
async def test_proxy_rejection_of_one_host_is_a_connect_error_that_does_not_reveal_the_proxy(refusal):
    async with proxied_route(enforces=True) as route:
        route.proxy.for_host["hooks.test"] = refusal
        result = await route.send("http://hooks.test/")
    text = "cannot connect to hooks.test:80: it is unreachable, or webhooks may not be sent to it"
    assert (result, route.changes.empty()) == (RequestError(ErrorClass.CONNECT, text), True)


@pytest.mark.parametrize("limit", [429, "overloaded"])
@pytest.mark.parametrize("addresses", [["127.0.0.2"], ["127.0.0.2", "127.0.0.3"]], ids=["one", "two"])
@pytest.mark.linux
async def test_proxy_overload_raises_proxy_down_error_even_if_the_health_check_passes(names, limit, addresses):
    names["hooks.test"] = addresses
    async with proxied_route() as route:
        route.proxy.for_host["127.0.0.2"] = limit
        with pytest.raises(ProxyDownError) as raised:
            await route.send(f"http://hooks.test:{free_port()}/")
        assert await route.sender.test() is None
    assert "raise the proxy's limits" in raised.value.remedy


@pytest.mark.parametrize("limit", [429, "overloaded"])
async def test_health_check_reports_an_overloaded_proxy_as_a_partial_outage(limit):
    async with proxied_route() as route:
        await route.proxy.fail(limit)
        fault = await route.sender.test()
    assert ("raise the proxy's request and tunnel limits" in fault.remedy, fault.is_total_outage) == (True, False)


async def test_407_without_an_auth_challenge_is_attributed_to_the_health_check_url():
    async with proxied_route() as route:
        route.proxy.for_host["127.0.0.1"] = "forbids"
        fault = await route.sender.test()
    assert (fault.cause, fault.is_total_outage) == ("test_url", False)
    assert "status 407" in fault.why


@pytest.mark.parametrize("behaviour", ["silent", "drops"])
async def test_host_that_hangs_or_disconnects_behind_a_healthy_proxy_is_a_request_error(behaviour):
    async with proxied_route() as route:
        # Only the attempt gets the short timeout. The proxy health check, which starts after 1 s, must pass.
        route.template = replace(route.template, connect_timeout_s=2 * SHORT_S)
        route.proxy.for_host["127.0.0.2"] = behaviour
        assert isinstance(await route.send("http://127.0.0.2/"), RequestError)
    assert route.changes.empty()


async def test_407_from_the_receiver_is_returned_as_a_normal_response():
    async with (
        proxied_route() as route,
        raw_receiver(respond_with(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")) as host,
    ):
        assert (await route.send(f"http://127.0.0.1:{host.port}/")).status == 407
    assert route.site.arrivals == []


async def test_concurrent_failures_share_proxy_health_checks():
    url = f"http://127.0.0.1:{free_port()}/"
    async with proxied_route() as route:
        results = await asyncio.gather(*(route.send(url) for _ in range(50)))
    assert {each.error_class for each in results} == {ErrorClass.CONNECT}
    assert 1 <= len(route.site.arrivals) <= 5


@pytest.mark.linux
async def test_healthy_hosts_still_get_requests_while_only_the_health_check_url_is_down():
    async with proxied_route() as route, Receiver(host="127.0.0.2") as host:
        route.proxy.for_host["127.0.0.1"] = 503
        with pytest.raises(ProxyDownError):
            await route.send(f"http://127.0.0.3:{free_port()}/")
        assert not route.sender.proxy_error.is_total_outage
        assert (await route.send(host.url())).status == 204


async def test_proxy_response_with_bare_line_feeds_is_accepted():
    async with proxied_route() as route, Receiver() as host:
        route.proxy.line_end = "\n"
        assert (await route.send(host.url())).status == 204


@pytest.mark.parametrize("line_end", ["\r\n", "\n"])
@pytest.mark.parametrize("header", ["x-envoy-overloaded: true", "x-envoy-local-overloaded: true"])
async def test_envoy_overload_header_raises_proxy_down_error(header, line_end):
    async with proxied_route() as route:
        route.proxy.overload_header, route.proxy.line_end = header, line_end
        route.proxy.for_host["127.0.0.2"] = "overloaded"
        with pytest.raises(ProxyDownError):
            await route.send(f"http://127.0.0.2:{free_port()}/")
