"""Faults of the network between the relay and PostgreSQL, and between the relay and its receivers."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager

import pytest

from relay.local.sandbox import Sandbox
from tests.stress.faults.network_link import NetworkLink
from tests.stress.faults.traffic import DATABASE_RECOVERY_S, LEASE_S, REPLICAS, Traffic, start_traffic
from tests.support.environment import MAJOR
from tests.support.postgres import Postgres
from tests.support.proxies.dropping import DroppingProxy, Loss
from tests.support.proxies.silencing import SilencingProxy

pytestmark = [pytest.mark.timed, pytest.mark.timeout(300)]

Fault = Callable[[NetworkLink], AbstractContextManager[None]]
LONGER_THAN_A_LEASE_S = LEASE_S + 3
FAULTS: list[tuple[str, float, Fault]] = [
    ("dropped", 3.0, NetworkLink.drops),
    ("partition_longer_than_a_lease", LONGER_THAN_A_LEASE_S, NetworkLink.drops),
    ("responses_dropped", LONGER_THAN_A_LEASE_S, lambda wire: wire.drops(ways=("back",))),
    ("reset", 3.0, NetworkLink.resets),
    ("loss_of_30_percent", 8.0, lambda wire: wire.drops(share=0.3)),
    ("slow_link", 8.0, lambda wire: wire.slow("512kbit")),
]


def faults(short: str) -> pytest.MarkDecorator:
    """Parametrizes a test over FAULTS. A short run includes only the fault named `short`."""
    params = [
        pytest.param(lasts_s, fault, id=name, marks=() if name == short else pytest.mark.long)
        for name, lasts_s, fault in FAULTS
    ]
    return pytest.mark.parametrize(("lasts_s", "fault"), params)


# The circuit breaker's longest backoff after such an outage, plus one probe that may hang until its deadline.
RECEIVER_BACK_S = 2 * LONGER_THAN_A_LEASE_S

BEFORE_TRANSACTION_TIMEOUT = {"14", "15", "16"}


async def survives(
    fault: AbstractContextManager[None], lasts_s: float, traffic: Traffic, report, within_s: float, **how: bool
) -> None:
    """Injects `fault` for `lasts_s`, then asserts that delivery resumes within `within_s` and that no job is lost."""
    await traffic.flows()
    with fault:
        await asyncio.sleep(lasts_s)
    report(await traffic.recovers(within_s=within_s))
    report(await traffic.verify(**how))


@faults(short="partition_longer_than_a_lease")
async def test_no_job_is_lost_to_network_faults_between_relay_and_postgresql(
    lasts_s: float, fault: Fault, traffic: Traffic, report
) -> None:
    await survives(fault(NetworkLink("127.0.0.2", traffic.server.port)), lasts_s, traffic, report, DATABASE_RECOVERY_S)


@faults(short="reset")
async def test_no_job_is_lost_to_network_faults_between_relay_and_receivers(
    lasts_s: float, fault: Fault, traffic: Traffic, report
) -> None:
    wire = NetworkLink("127.0.0.1", traffic.receiver.port)
    await survives(fault(wire), lasts_s, traffic, report, RECEIVER_BACK_S, closes_lost=True)


async def test_nothing_is_lost_when_database_connections_go_silent(sandbox: Sandbox, server: Postgres, report) -> None:
    dsn = server.create_database("faults")
    async with SilencingProxy(server.port) as proxy, start_traffic(sandbox, server, dsn, port=proxy.port) as traffic:
        await traffic.flows()
        proxy.silence()
        assert proxy.silenced >= len(REPLICAS)
        report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
        if MAJOR in BEFORE_TRANSACTION_TIMEOUT:
            # Without transaction_timeout, a silent session holds its row locks until its connection is closed.
            proxy.cut()
        report(await traffic.verify())


async def test_nothing_is_lost_when_receiver_connections_go_silent(sandbox: Sandbox, server: Postgres, report) -> None:
    dsn = server.create_database("faults")
    async with SilencingProxy(to=0) as proxy, start_traffic(sandbox, server, dsn, receivers=proxy) as traffic:
        for _ in range(5):
            await traffic.flows(20)
            proxy.silence()
        assert proxy.silenced >= 5 * len(REPLICAS)
        report(await traffic.recovers(within_s=RECEIVER_BACK_S))
        report(await traffic.verify(closes_lost=True))


@pytest.mark.parametrize(
    "lost", ["reply", *(pytest.param(each, marks=pytest.mark.long) for each in ("commit", "reply_with_error"))]
)
async def test_no_job_is_lost_when_connections_break_during_commit(
    lost: Loss, sandbox: Sandbox, server: Postgres, report
) -> None:
    dsn = server.create_database("faults")
    async with DroppingProxy(server.port) as proxy, start_traffic(sandbox, server, dsn, port=proxy.port) as traffic:
        for _ in range(30):
            await traffic.flows(10)
            proxy.lose = lost
        proxy.lose = None
        assert proxy.lost >= 20
        report(await traffic.recovers(within_s=DATABASE_RECOVERY_S))
        report(await traffic.verify())
