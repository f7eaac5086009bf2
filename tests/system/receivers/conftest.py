"""Fixtures for one relay process with its own database, shared by all receiver tests in a pytest worker."""

import contextlib
import json
import socket
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from itertools import chain
from pathlib import Path

import psycopg
import pytest

from relay.local.sandbox import Sandbox
from tests.support.certificate_authority import CertificateAuthority
from tests.support.guard import network_guard
from tests.support.installation import Installation
from tests.support.ports import listen_on_same_port, port_of
from tests.support.postgres import Postgres
from tests.support.receiver import Receiver, raw_receiver
from tests.system.receivers import certificates
from tests.system.receivers.hostile import (
    BASE_SETTINGS,
    NEW_SECRET,
    SHORT_CONNECT,
    SHORT_DEADLINE,
    HostileDestination,
    HostileSettings,
    Receivers,
)
from tests.system.receivers.hosts import DNS_RECORDS, dns_destinations, drop_connections, has_ipv6

PLAIN: HostileSettings = {f"plain-{number}": {} for number in range(1, 101)}
IMPATIENT: HostileSettings = {f"impatient-{number}": SHORT_DEADLINE for number in range(1, 11)}


@pytest.fixture(scope="session")
def authority(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    """The certificate authority that the relay trusts."""
    return CertificateAuthority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="session")
def revoked(authority: CertificateAuthority) -> tuple[ssl.SSLContext, str]:
    """A server context with a revoked certificate, and a PEM file with the CA and its revocation list."""
    return certificates.revoked(authority)


@pytest.fixture(scope="session")
def listeners() -> Iterator[dict[str, list[socket.socket]]]:
    """Listening sockets for the destinations that need more than a plain listener on 127.0.0.1."""
    six = ["::1"] if has_ipv6() else []
    built = {
        "moving": listen_on_same_port("127.0.0.1", "127.0.0.2"),
        "dual": listen_on_same_port("127.0.0.1", *six),
        "literal": listen_on_same_port(*(six or ["127.0.0.1"])),
        "filtered": listen_on_same_port("127.0.0.1"),
    }
    yield built
    for listener in chain.from_iterable(built.values()):
        listener.close()


@pytest.fixture(scope="session")
def destinations(
    authority: CertificateAuthority, revoked: tuple[ssl.SSLContext, str], listeners: dict[str, list[socket.socket]]
) -> Iterator[HostileSettings]:
    """The settings of every destination with a misbehaving receiver."""
    ports = {name: port_of(sockets[0]) for name, sockets in listeners.items()}
    with drop_connections(listeners["filtered"][0]):
        yield {
            **PLAIN,
            **IMPATIENT,
            "two": {"max_in_flight": 2},
            "rotating": {"secrets": [{"env": "NEW_SECRET"}, {"env": "SECRET"}]},
            "later": {"retry": {"base_s": 1.5, "cap_s": 1.5}},
            "filtered": {"url": f"http://127.0.0.1:{ports['filtered']}/"},
            "filtered-impatient": {"url": f"http://127.0.0.1:{ports['filtered']}/", **SHORT_CONNECT},
            **dns_destinations(ports),
            **certificates.tls_destinations(authority, revoked[1]),
        }


@pytest.fixture(scope="session")
async def shared(
    sandbox: Sandbox,
    postgres: Postgres,
    template: str,
    tmp_path_factory: pytest.TempPathFactory,
    destinations: HostileSettings,
) -> AsyncIterator[Receivers]:
    """A running relay with one healthy destination, `good`, and all the misbehaving destinations."""
    dsn, folder = postgres.create_database("receivers", template=template), tmp_path_factory.mktemp("receivers")
    built = {name: HostileDestination(name) for name in destinations}
    async with contextlib.AsyncExitStack() as stack:
        good = await stack.enter_async_context(Receiver())
        for destination in built.values():
            destination.receiver = await stack.enter_async_context(raw_receiver(destination.serve, buffer_bytes=4096))
        installation = Installation(sandbox, folder, dsn)
        installation.environment["NEW_SECRET"] = NEW_SECRET
        _install_dns_records(installation.environment, folder)
        settings = {name: _settings(own, built[name].receiver.port) for name, own in destinations.items()}
        installation.configure({"good": {"url": good.url(), **BASE_SETTINGS}, **settings})
        stack.push_async_callback(installation.close)
        replica = await installation.start()
        connection = await stack.enter_async_context(await psycopg.AsyncConnection.connect(dsn, autocommit=True))
        receivers = Receivers(replica, connection, built)
        await receivers.warm()
        yield receivers


def _install_dns_records(environment: dict[str, str], folder: Path) -> None:
    (folder / "names.json").write_text(json.dumps(DNS_RECORDS))
    environment[network_guard.SETTINGS_VARIABLE] = str(folder)


def _settings(own: Mapping[str, object], port: int) -> dict[str, object]:
    """Returns a destination's settings; `{port}` in its URL stands for the port it listens on."""
    url = str(own.get("url", "http://127.0.0.1:{port}/hook")).replace("{port}", str(port))
    return {**BASE_SETTINGS, "on_dead": "skip", **own, "url": url}


@pytest.fixture(name="receivers")
async def _checked_receivers(shared: Receivers) -> AsyncIterator[Receivers]:
    """The shared relay and its receivers. After each test, asserts that the relay is still healthy."""
    yield shared
    await shared.assert_healthy()
