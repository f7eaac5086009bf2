"""Endpoint deliveries through real Squid and tinyproxy servers. Squid uses docs/deploy/endpoint-proxy.md's rules."""

import asyncio
import contextlib
import json
import secrets
import signal
import ssl
import subprocess
from dataclasses import replace

import pytest
import trustme

from relay.errors import ProxyDownError
from relay.http.endpoints.proxied_sender import ProxiedSender
from relay.model.delivery import ErrorClass, RequestError
from relay.model.destination import Destination, Tls
from relay.model.endpoints import EndpointProxy
from tests.support import external_tools, fake_dns
from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add, insert, numbers, wait_for_status
from tests.support.installation import Installation
from tests.support.markdown import snippet
from tests.support.ports import free_port, wait_for_port
from tests.support.queries import rows
from tests.support.receiver import HEADERS, Receiver, keep_responding, raw_receiver

names = fake_dns.names
pytestmark = pytest.mark.usefixtures("names")

PASSWORD, FORBIDDEN = "pr0xys3cret", "127.0.0.99"
TEMPLATE = Destination("endpoints", "", egress=("127.0.0.0/28", "::1/128"), connect_timeout_s=10.0, deadline_s=30.0)

SQUID = """\
http_port 127.0.0.1:{port}
visible_hostname proxy.test
pid_filename none
access_log none
cache_log /dev/null
netdb_filename none
cache deny all
pinger_enable off
shutdown_lifetime 0 seconds
dns_nameservers 127.0.0.1
hosts_file {folder}/hosts
auth_param basic program /usr/lib/squid/basic_ncsa_auth {folder}/passwords
acl own_servers dst 127.0.0.0/28 ::1
http_access deny !own_servers
{rules}
"""
TINYPROXY = """\
Listen 127.0.0.1
Port {port}
Allow 127.0.0.1
LogLevel Warning
BasicAuth relay {password}
ConnectPort {ports[0]}
ConnectPort {ports[1]}
"""


class RealProxy:
    """A Squid or tinyproxy that allows CONNECT only to `site_port`, which serves the test URL, and `host_port`."""

    def __init__(self, kind, sandbox):
        self.kind, self._sandbox, self.process = kind, sandbox, None
        self.port, self.site_port, self.host_port = free_port(), free_port(), free_port()
        self._folder = folder = sandbox.path / f"{kind}{secrets.token_hex(4)}"
        folder.mkdir()
        ports = self.site_port, self.host_port
        rules = snippet("docs/deploy/endpoint-proxy.md", "squid").replace("443 8443", "{} {}".format(*ports))
        hashed = subprocess.run(["openssl", "passwd", "-apr1", PASSWORD], capture_output=True, text=True, check=True)
        files = {
            "squid": SQUID.format(port=self.port, folder=folder, rules=rules),
            "tinyproxy": TINYPROXY.format(port=self.port, password=PASSWORD, ports=ports),
            "passwords": f"relay:{hashed.stdout}",
            "hosts": f"127.0.0.1 hooks.test\n{FORBIDDEN} inside.test\n",
        }
        folder.chmod(0o755)
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o644)

    def url(self, password=PASSWORD):
        return f"http://relay:{password}@127.0.0.1:{self.port}"

    async def start(self):
        file = str(self._folder / self.kind)
        squid = [external_tools.require("squid"), "-N", "-n", self._folder.name, "-f", file]
        command = squid if self.kind == "squid" else [external_tools.require("tinyproxy"), "-d", "-c", file]
        self.process = self._sandbox.start(
            command, log=self._folder / "log", as_nobody=True, stop_signal=signal.SIGTERM
        )
        await wait_for_port(self.port)

    async def stop(self):
        await asyncio.to_thread(self._sandbox.stop, self.process, signal.SIGTERM, fallback=signal.SIGKILL)


@pytest.fixture(scope="module", params=["squid", "tinyproxy"])
async def proxy(request, sandbox):
    found = RealProxy(request.param, sandbox)
    async with Receiver(port=found.site_port):
        await found.start()
        yield found
        await found.stop()


@contextlib.asynccontextmanager
async def sending(proxy, password=PASSWORD, *, enforces=False, **settings):
    """Yields (send, sender), where `send(url)` sends one request through the proxy."""
    through = EndpointProxy(proxy.url(password), f"http://127.0.0.1:{proxy.site_port}/", enforces)
    template = replace(TEMPLATE, **settings)
    async with ProxiedSender(100, through, template, lambda _: None) as sender:
        yield (lambda url: sender.send(replace(template, url=url), HEADERS, b"{}")), sender


@pytest.mark.parametrize("address", ["127.0.0.2", "::1"])
async def test_request_arrives_unchanged_at_the_checked_address(proxy, names, address):
    # Squid would resolve this name to another address, and tinyproxy could not resolve it at all.
    names["hooks.test"] = [FORBIDDEN, "127.0.0.3", address]
    async with sending(proxy) as (send, _), Receiver(host=address, port=proxy.host_port) as host:
        assert (await send(f"http://hooks.test:{host.port}/a%2Fb?c=%20")).status == 204
    [arrival] = host.arrivals
    assert arrival.target == "/a%2Fb?c=%20"
    assert dict(arrival.headers) == {"Host": f"hooks.test:{host.port}", **dict(HEADERS), "Content-Length": "2"}


async def test_tls_is_end_to_end_and_one_tunnel_carries_several_requests(proxy, names, tmp_path):
    ca, server = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    ca.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    ca.issue_cert("hooks.test").configure_cert(server)
    names["hooks.test"] = ["127.0.0.1"]
    async with (
        sending(proxy, tls=Tls(ca_file=str(tmp_path / "ca.pem"))) as (send, _),
        raw_receiver(keep_responding, tls=server, port=proxy.host_port) as host,
    ):
        assert [(await send(f"https://hooks.test:{host.port}/")).status for _ in range(3)] == [200] * 3
    assert len(host.connections) == 1


async def test_egress_policy_blocks_a_forbidden_address_when_using_a_proxy(proxy, names):
    names["inside.test"] = [FORBIDDEN]
    async with sending(proxy) as (send, _), Receiver(host=FORBIDDEN, port=proxy.host_port) as inside:
        result = await send(f"http://inside.test:{inside.port}/")
    assert (result.error_class, inside.arrivals) == (ErrorClass.EGRESS, [])


@pytest.mark.parametrize("proxy", ["squid"], indirect=True)
async def test_enforcing_proxy_resolves_names_and_blocks_forbidden_addresses(proxy):
    async with (
        sending(proxy, enforces=True) as (send, sender),
        Receiver(port=proxy.host_port) as host,
        Receiver(host=FORBIDDEN, port=proxy.host_port) as inside,
    ):
        assert (await send(f"http://hooks.test:{host.port}/")).status == 204
        assert isinstance(await send(f"http://inside.test:{host.port}/"), RequestError)
    assert (inside.arrivals, sender.proxy_error) == ([], None)


async def test_closed_or_disallowed_port_is_an_endpoint_failure_not_a_proxy_outage(proxy):
    async with sending(proxy) as (send, sender), Receiver() as elsewhere:
        results = [await send(f"http://127.0.0.1:{port}/") for port in (proxy.host_port, elsewhere.port)]
    assert [each.error_class for each in results] == [ErrorClass.CONNECT] * 2
    assert (elsewhere.arrivals, sender.proxy_error) == ([], None)


async def test_wrong_proxy_password_counts_as_a_proxy_outage(proxy):
    async with sending(proxy, "wrong") as (send, sender), Receiver(port=proxy.host_port) as host:
        with pytest.raises(ProxyDownError):
            await send(host.url())
    assert (sender.proxy_error.cause, host.arrivals) == ("credentials", [])


@pytest.mark.parametrize("outage", ["stopped", "frozen"])
async def test_jobs_wait_during_a_proxy_outage_without_using_attempts(
    proxy, sandbox, tmp_path, database, connection, outage
):
    installation = Installation(sandbox, tmp_path, database)
    installation.environment["PROXY"] = proxy.url()
    section = {"proxy": {"env": "PROXY"}, "proxy_test_url": f"http://127.0.0.1:{proxy.site_port}/"}
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(installation.close)
        host = await stack.enter_async_context(Receiver(port=proxy.host_port))
        await enable(installation, section | {"retry": {"max_attempts": 1}, "connect_timeout_s": 2})
        await add(connection, "acme", host.url())
        replica = await installation.start()

        async with contextlib.AsyncExitStack() as repair:
            if outage == "stopped":
                await proxy.stop()
                repair.push_async_callback(proxy.start)
            else:
                proxy.process.send_signal(signal.SIGSTOP)
                repair.callback(proxy.process.send_signal, signal.SIGCONT)
            jobs = [await insert(connection, "acme", number, "order-1") for number in range(3)]
            await replica.event("proxy_down")

        await wait_for_status(connection, jobs[-1], "done")
        assert numbers(host.arrivals) == [0, 1, 2]
        assert await rows(connection, "SELECT DISTINCT attempts FROM outbox.job") == [(1,)]
        assert await rows(connection, "SELECT failing_since FROM outbox.endpoint") == [(None,)]
    assert PASSWORD not in json.dumps(replica.events)
