"""With multiple databases, spans, log lines and `relay.*` events identify the job's database."""

import json
from collections import Counter
from collections.abc import Callable

from aiohttp import web

from tests.support.configuration import named_databases
from tests.support.databases import database_headers, insert
from tests.support.installation import Installation
from tests.support.receiver import Arrival, Receiver
from tests.support.telemetry.collector import Collector

JOBS = {"north": 2, "south": 3}


async def refuse_orders(arrival: Arrival) -> web.Response:
    return web.Response(status=400 if arrival.path == "/shop" else 204)


async def test_dead_letters_sent_through_one_slot_are_attributed_to_the_right_database(
    traced: Installation, collector: Collector, receiver: Receiver, several: Callable[..., dict[str, str]]
) -> None:
    dsns, receiver.responder = several(*JOBS), refuse_orders
    shop = {"url": receiver.url("/shop"), "topics": ["order.*"], "permanent_statuses": [400], "max_in_flight": 1}
    ops = {"url": receiver.url("/ops"), "topics": ["relay.job.dead"]}
    traced.configure({"shop": shop, "ops": ops}, databases=named_databases(dsns))
    assert (await traced.command("sync")).code == 0
    for name, jobs in JOBS.items():
        await insert(dsns[name], jobs)
    replica = await traced.start()

    def announced(arrivals: list[Arrival]) -> Counter[str]:
        events = [each for each in arrivals if each.path == "/ops"]
        counts = [json.loads(each.body)["data"]["count"] for each in events]
        return Counter(name for name, count in zip(database_headers(events), counts, strict=True) for _ in range(count))

    assert announced(await receiver.wait_until(lambda arrivals: announced(arrivals).total() == 5)) == JOBS
    assert await replica.stop() == 0
    assert Counter(each["database"] for each in replica.logged("job_dead")) == JOBS
    await collector.wait_until(lambda: len(collector.named("deliver shop")) == 5)
    assert Counter(span.attributes["outbox.database"] for span in collector.named("deliver shop")) == JOBS
    for name in ("claim", "settle"):
        assert {span.attributes["outbox.database"] for span in collector.named(name)} == JOBS.keys()
