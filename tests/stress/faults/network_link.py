"""Drops, rejects or slows down the packets to one address and port.

Packets are dropped in the INPUT chain, because dropping them in the OUTPUT chain would return an error to the sender.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Literal

from tests.stress.faults.namespace import run

Way = Literal["there", "back"]
BOTH: tuple[Way, ...] = ("there", "back")


@dataclass(frozen=True)
class NetworkLink:
    """TCP traffic to `address` and `port` in this network namespace. Each fault is a context manager."""

    address: str
    port: int

    @contextmanager
    def drops(self, share: float = 1.0, ways: tuple[Way, ...] = BOTH) -> Iterator[None]:
        """Randomly drops the fraction `share` of the packets."""
        chance = () if share >= 1 else ("-m", "statistic", "--mode", "random", "--probability", str(share))
        with self._rules(ways, *chance, "-j", "DROP"):
            yield

    @contextmanager
    def resets(self) -> Iterator[None]:
        """Responds to every packet for the address with RST, like a firewall that has lost the connection's state.

        The server is not notified.
        """
        with self._rules(("there",), "-j", "REJECT", "--reject-with", "tcp-reset"):
            yield

    @contextmanager
    def slow(self, rate: str) -> Iterator[None]:
        """Limits all traffic in this namespace to `rate`, in tc syntax. Packets are queued for up to 400 ms."""
        bucket = ("tbf", "rate", rate, "burst", "16kb", "latency", "400ms")
        run("tc", "qdisc", "add", "dev", "lo", "root", *bucket)
        try:
            yield
        finally:
            run("tc", "qdisc", "del", "dev", "lo", "root")

    @contextmanager
    def _rules(self, ways: tuple[Way, ...], *target: str) -> Iterator[None]:
        port = str(self.port)
        match = {
            "there": ("-d", self.address, "-p", "tcp", "--dport", port),
            "back": ("-s", self.address, "-p", "tcp", "--sport", port),
        }
        rules = [(*match[way], *target) for way in ways]
        for rule in rules:
            run("iptables", "-w", "-A", "INPUT", *rule)
        try:
            yield
        finally:
            for rule in rules:
                run("iptables", "-w", "-D", "INPUT", *rule)
