"""Unresponsive ports, fake DNS records, and the destinations that use them."""

import contextlib
import socket
from collections.abc import Iterator, Mapping

from tests.system.receivers.hostile import HostileSettings

# The results of successive lookups of each host name. The network guard returns them instead of real DNS results.
DNS_RECORDS: dict[str, list[list[str]]] = {
    "healing.test": [[], [], ["127.0.0.1"]],
    "dual.test": [["::1", "127.0.0.1"]],
    "private.test": [["10.255.255.1", "127.0.0.1", "192.168.0.1"]],
    "metadata.test": [["169.254.169.254"]],
    "mixed.test": [["169.254.169.254", "10.0.0.1", "127.0.0.1"]],
    "moving.test": [["127.0.0.1"], ["127.0.0.2"]],
    "xn--empfnger-3za.test": [["127.0.0.1"]],
}


def has_ipv6() -> bool:
    """Whether this machine has ::1."""
    with contextlib.suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


@contextlib.contextmanager
def drop_connections(listener: socket.socket) -> Iterator[None]:
    """Fills the socket's accept queue, so that it ignores new connections like a firewall that drops packets."""
    listener.listen(0)
    with socket.socket(listener.family) as only_guest:
        only_guest.connect(listener.getsockname())
        yield


@contextlib.contextmanager
def closed_port() -> Iterator[int]:
    """A port that refuses connections: it is bound, so that no other process uses it, but not listening."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


def dns_destinations(ports: Mapping[str, int]) -> HostileSettings:
    """Returns the destinations for the DNS tests. `ports` maps each shared listener to its port."""
    return {
        "dual": _at("dual.test", ports["dual"]),
        "private": _at("private.test", egress="public"),
        "metadata": _at("metadata.test"),
        "mixed": _at("mixed.test", egress=["127.0.0.1/32"]),
        "moving": _at("moving.test", ports["moving"]),
        "healing": _at("healing.test"),
        "literal": _at("[::1]", ports["literal"]),
        "umlaut": _at("empfänger.test"),
    }


def _at(host: str, port: object = "{port}", **settings: object) -> dict[str, object]:
    patient = {"insecure_http": True, "connect_timeout_s": 10, "deadline_s": 15}
    return {"url": f"http://{host}:{port}/hook", **patient, **settings}
