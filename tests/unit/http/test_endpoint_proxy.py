"""Endpoints behind a proxy: which address it is asked for, and whose fault a failure is."""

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
from tests.support import fake_dns as resolving
from tests.support.ports import free_port
from tests.support.proxies.connect import OUTAGES, PASSWORD, ConnectProxy
from tests.support.receiver import HEADERS, OK, Receiver, keep_responding, raw_receiver, respond_with

# No test asks a name server.
names = resolving.names
pytestmark = pytest.mark.usefixtures("names")

ALLOWED, FORBIDDEN = ("127.0.0.0/28", "::1/128"), "127.0.0.99"
# For the tests that wait for it to pass.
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
    """A server's context for hooks.test and 127.0.0.1, and the setting that trusts it."""
    ca, server = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    ca.issue_cert("hooks.test", "127.0.0.1").configure_cert(server)
    return server, Tls(ca_file=str(tmp_path / "ca.pem"))


@pytest.mark.parametrize("secure_proxy", [False, True])
@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_the_proxy_is_asked_for_the_checked_address_and_the_host_sees_its_name(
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


async def test_the_certificate_must_be_that_of_the_name_and_not_of_the_address(names, certified):
    server, tls = certified
    names["other.test"] = ["127.0.0.1"]
    async with proxied_route(tls=tls) as route, raw_receiver(keep_responding, tls=server) as host:
        assert (await route.send(f"https://other.test:{host.port}/")).error_class is ErrorClass.TLS


@pytest.mark.parametrize(("host", "enforces"), [("inside.test", False), (FORBIDDEN, False), (FORBIDDEN, True)])
@pytest.mark.linux
async def test_the_proxy_is_not_asked_for_a_forbidden_address(names, host, enforces):
    names["inside.test"] = [FORBIDDEN]
    async with proxied_route(enforces=enforces) as route, Receiver(host=FORBIDDEN) as inside:
        result = await route.send(f"http://{host}:{inside.port}/")
    assert (result.error_class, route.proxy.asked, inside.arrivals) == (ErrorClass.EGRESS, [], [])


async def test_a_proxy_that_enforces_the_policy_gets_the_name():
    async with proxied_route(enforces=True) as route, Receiver() as host:
        route.proxy.names["hooks.test"] = "127.0.0.1"
        assert (await route.send(f"http://hooks.test:{host.port}/")).status == 204
    assert route.proxy.asked == [f"hooks.test:{host.port}"]


@pytest.mark.parametrize("spare_sockets", [True, False])
@pytest.mark.linux
async def test_addresses_that_are_silent_or_refused_do_not_hide_one_that_answers(names, spare_sockets, start_clock):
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
async def test_a_name_with_many_addresses_costs_the_proxy_only_a_few_connections(names):
    names["hooks.test"], port = [f"127.0.0.{number}" for number in range(2, 14)], free_port()
    async with proxied_route() as route:
        assert isinstance(await route.send(f"http://hooks.test:{port}/"), RequestError)
    assert sum(each.endswith(f":{port}") for each in route.proxy.asked) == MAX_ADDRESSES


@pytest.mark.parametrize("outage", OUTAGES)
async def test_an_outage_of_the_proxy_is_ours_and_nothing_goes_around_it(certified, outage):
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


async def test_a_proxy_with_an_untrusted_certificate_is_down_and_gets_no_password(certified):
    async with proxied_route(proxy_tls=certified[0]) as route:
        with pytest.raises(ProxyDownError):
            await route.send(route.site.url())
        assert "TLS handshake" in (await route.changes.get()).why
    assert route.proxy.asked == []


async def test_a_proxy_that_dies_while_the_host_has_the_request_is_our_outage():
    async with proxied_route() as route:

        async def handler(connection):
            await connection.request()
            await route.proxy.fail("refused")

        async with raw_receiver(handler) as host:
            with pytest.raises(ProxyDownError):
                await route.send(f"http://127.0.0.1:{host.port}/")


async def test_a_silence_that_ends_before_the_attempt_times_out_is_ours_too():
    async with proxied_route(connect_timeout_s=2 * SHORT_S) as route:
        await route.proxy.fail("silent")
        attempt = asyncio.create_task(route.send(route.site.url()))
        await route.proxy.wait_for_requests(2)
        await route.proxy.work()
        with pytest.raises(ProxyDownError):
            await attempt


@pytest.mark.parametrize("refusal", [401, 403, 407, "forbids", 500, 502, 503, 504, "hangs up"])
async def test_a_refusal_for_one_host_is_its_failure_and_tells_nothing_of_the_proxy(refusal):
    async with proxied_route(enforces=True) as route:
        route.proxy.for_host["hooks.test"] = refusal
        result = await route.send("http://hooks.test/")
    text = "cannot connect to hooks.test:80: it is unreachable, or webhooks may not be sent to it"
    assert (result, route.changes.empty()) == (RequestError(ErrorClass.CONNECT, text), True)


@pytest.mark.parametrize("limit", [429, "overloaded"])
@pytest.mark.parametrize("addresses", [["127.0.0.2"], ["127.0.0.2", "127.0.0.3"]], ids=["one", "two"])
@pytest.mark.linux
async def test_a_limit_of_the_proxy_is_ours_although_its_test_passes(names, limit, addresses):
    names["hooks.test"] = addresses
    async with proxied_route() as route:
        route.proxy.for_host["127.0.0.2"] = limit
        with pytest.raises(ProxyDownError) as raised:
            await route.send(f"http://hooks.test:{free_port()}/")
        assert await route.sender.test() is None
    assert "raise the proxy's limits" in raised.value.remedy


@pytest.mark.parametrize("limit", [429, "overloaded"])
async def test_a_proxy_at_its_limit_is_named_and_may_still_serve_some(limit):
    async with proxied_route() as route:
        await route.proxy.fail(limit)
        fault = await route.sender.test()
    assert ("raise the proxy's request and tunnel limits" in fault.remedy, fault.is_total_outage) == (True, False)


async def test_a_407_that_asks_for_no_password_is_not_blamed_on_the_password():
    async with proxied_route() as route:
        route.proxy.for_host["127.0.0.1"] = "forbids"
        fault = await route.sender.test()
    assert (fault.cause, fault.is_total_outage) == ("test_url", False)
    assert "status 407" in fault.why


@pytest.mark.parametrize("behaviour", ["silent", "drops"])
async def test_a_host_that_misbehaves_behind_a_healthy_proxy_has_failed_itself(behaviour):
    async with proxied_route() as route:
        # Only the attempt gets the short limit. The test of the proxy, which begins after a second, has to pass.
        route.template = replace(route.template, connect_timeout_s=2 * SHORT_S)
        route.proxy.for_host["127.0.0.2"] = behaviour
        assert isinstance(await route.send("http://127.0.0.2/"), RequestError)
    assert route.changes.empty()


async def test_a_407_from_the_host_is_its_answer():
    async with (
        proxied_route() as route,
        raw_receiver(respond_with(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")) as host,
    ):
        assert (await route.send(f"http://127.0.0.1:{host.port}/")).status == 407
    assert route.site.arrivals == []


async def test_attempts_that_fail_together_share_their_tests():
    url = f"http://127.0.0.1:{free_port()}/"
    async with proxied_route() as route:
        results = await asyncio.gather(*(route.send(url) for _ in range(50)))
    assert {each.error_class for each in results} == {ErrorClass.CONNECT}
    assert 1 <= len(route.site.arrivals) <= 5


@pytest.mark.linux
async def test_while_only_the_test_url_is_down_healthy_hosts_get_their_requests():
    async with proxied_route() as route, Receiver(host="127.0.0.2") as host:
        route.proxy.for_host["127.0.0.1"] = 503
        with pytest.raises(ProxyDownError):
            await route.send(f"http://127.0.0.3:{free_port()}/")
        assert not route.sender.proxy_error.is_total_outage
        assert (await route.send(host.url())).status == 204


async def test_a_proxy_may_end_its_lines_with_bare_line_feeds():
    async with proxied_route() as route, Receiver() as host:
        route.proxy.line_end = "\n"
        assert (await route.send(host.url())).status == 204


@pytest.mark.parametrize("line_end", ["\r\n", "\n"])
@pytest.mark.parametrize("header", ["x-envoy-overloaded: true", "x-envoy-local-overloaded: true"])
async def test_an_overload_of_envoy_is_ours(header, line_end):
    async with proxied_route() as route:
        route.proxy.overload_header, route.proxy.line_end = header, line_end
        route.proxy.for_host["127.0.0.2"] = "overloaded"
        with pytest.raises(ProxyDownError):
            await route.send(f"http://127.0.0.2:{free_port()}/")
