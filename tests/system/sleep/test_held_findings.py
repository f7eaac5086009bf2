"""The findings that visits leave in a sleeping database: that its jobs are held back, and none that has ended."""

import json

import pytest

from tests.support.databases import run
from tests.support.listing import Control
from tests.support.receiver import status
from tests.system.sleep.sleepers import eventually


@pytest.fixture
async def held(site, several):
    """Only `north` has met the Retry-After. `south` sleeps on a job, and `west` has none."""
    await site.configure(several("north", "south", "west"), endpoints=None)
    await site.start_asleep()
    await meet_a_retry_after(site, "north")
    job = await site.insert("south")
    for name in ("south", "west"):
        await visit(site, name)
    return job


async def meet_a_retry_after(site, name):
    usual, site.receiver.answer = site.receiver.answer, status(503, Retry_After="3600")
    await site.insert(name)
    await site.wake(name)
    await site.until(name, "SELECT EXISTS (SELECT FROM outbox.attempt)")
    site.receiver.answer = usual


async def visit(site, name):
    await site.asleep()
    before = len(site.proxy.of(*site.dbnames(name)))
    await site.wake(name)
    await eventually(lambda: len(site.proxy.of(*site.dbnames(name))) > before, f"{name} is visited")
    await site.asleep()


async def printed(site, database, *command):
    return (await site.installation.command(*command, "--database", database)).output


async def findings(site, database):
    return [
        (each["code"], each["subject"])
        for each in json.loads(await printed(site, database, "status", "--json"))["findings"]
    ]


async def test_a_sleeping_database_has_a_finding_for_as_long_as_its_job_is_held_back(site, held):
    assert await findings(site, "south") == [("destination_failing", "shop")]

    await site.command("south", "resume", "--now", "shop")
    await site.wake("south")
    await held.delivered()
    await site.asleep()

    assert await findings(site, "south") == []


@pytest.mark.long
@pytest.mark.usefixtures("held")
async def test_a_resume_ends_the_finding_before_a_replica_has_read_it(site):
    await site.command("south", "resume", "--now", "shop")

    assert await findings(site, "south") == []


@pytest.mark.usefixtures("held")
async def test_only_the_database_with_a_waiting_job_names_the_retry_after(site):
    assert "Retry-After" in await printed(site, "south", "job", "show", "2")
    assert "Retry-After" not in await printed(site, "west", "status")


async def test_a_database_that_waits_for_its_turn_has_a_finding_for_the_job_that_is_held_back(site, several):
    others = {name: {"url": site.receiver.url(), "topics": [f"{name}.*"]} for name in ("mail", "audit")}
    await site.configure(
        several("north", "south", "west"), others, endpoints=None, database={"max_awake": 1, "visit_s": 1}
    )
    await site.start()
    await meet_a_retry_after(site, "north")
    hanging = await site.insert("west", topic="mail.send", hangs=True)
    await eventually(lambda: hanging.arrivals, "west has the only place")

    # In one statement, so that no visit sees the held job without the one for which the database must wake.
    await run(
        site.dsns["south"], "INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '0'), ('audit.log', '0')"
    )
    await site.until("south", "SELECT findings #> '{(breakers),destinations}' ? 'shop' FROM outbox.visit")

    assert await findings(site, "south") == [("destination_failing", "shop")]
    assert await run(site.dsns["south"], "SELECT max(claims) FROM outbox.job") == [(0,)]


async def test_a_short_fault_of_the_list_leaves_no_finding_in_a_database_that_was_visited_meanwhile(site, several):
    dsns = several("north", "west", "control")
    control = Control(dsns["control"])
    await control.create()
    await control.add("west", dsns["west"])
    await site.configure({"north": dsns["north"]}, endpoints=None, databases=control.section)
    replica = await site.start_asleep()
    await run(control.dsn, "ALTER TABLE tenants RENAME TO customers")
    await replica.event("database_list_refused")
    await visit(site, "north")

    await run(control.dsn, "ALTER TABLE customers RENAME TO tenants")
    await replica.event("database_list_read")

    assert await findings(site, "north") == []
