"""A replica sends a routed job only if its own configuration lists the job's topic."""

import json
import re

import pytest

from tests.support.endpoints.installation import KEY, SECTION
from tests.support.installation import SECRET
from tests.support.modes import modes
from tests.support.queries import column, rows, until, value

MIGRATE = ("run", "--migrate")
UNTIL_IDLE = ("run", "--until-idle")
IS_PARKED = "SELECT EXISTS (SELECT FROM outbox.parked_job)"
LONG_AGO = "UPDATE outbox.unlisted_topic SET since = now() - interval '1 day'"
JOBS = "SELECT topic, status, attempts FROM outbox.job ORDER BY id"


@pytest.fixture
def deploy(installation, receiver):
    """Writes the configuration of `name`, which sends `topics` to the path /NAME. Also makes it the default one."""

    def configure(name, *topics, **settings):
        destinations = {"crm": {"url": receiver.url(f"/{name}"), "topics": topics, **settings}}
        installation.configure(destinations)
        installation.configure_one(name, destinations)

    return configure


async def insert(connection, *topics, destination=None, tenant=None):
    for topic in topics:
        await connection.execute(
            "INSERT INTO outbox.job (topic, entity_key, destination, tenant, payload) VALUES (%s, 'e', %s, %s, '{}')",
            [topic, destination, tenant],
        )


def received(receiver):
    return [(each.path, each.headers["Relay-Topic"]) for each in receiver.arrivals]


@modes("single", "sleeping", "run", without=["endpoint"])
async def test_unlisted_job_waits_in_order_for_a_replica_that_lists_it(mode, deploy, connection, receiver):
    deploy("old", "a")
    deploy("new", "a", "b")
    await mode.installation.succeed("sync")
    await insert(connection, "a", "b", "a")
    old = await mode.start("old")
    await until(connection, IS_PARKED)
    assert await (old.ended() if mode.name == "run" else old.stop()) == 0
    await mode.start("new")
    await mode.delivered()
    assert received(receiver) == [("/old", "a"), ("/new", "b"), ("/new", "a")]
    assert await rows(connection, "SELECT DISTINCT attempts, claims FROM outbox.job WHERE topic = 'b'") == [(1, 1)]


async def test_endpoint_gets_a_topic_only_from_a_replica_that_lists_it(installation, connection, receiver):
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure_one("old", {}, endpoints={**SECTION, "topics": {"a": {}}})
    installation.configure({}, endpoints={**SECTION, "topics": {"a": {}, "b": {}}})
    await installation.succeed("migrate")
    await installation.succeed("sync")
    await connection.execute("SELECT outbox.add_endpoint('acme', %s, secret => %s)", [receiver.url(), SECRET])
    await insert(connection, "b", tenant="acme")
    await installation.start("old")
    await until(connection, IS_PARKED)
    assert receiver.arrivals == []
    await installation.start("new")
    await receiver.wait_for(1)


async def test_reload_that_lists_the_topic_sends_its_parked_jobs(installation, deploy, connection, receiver):
    deploy("one", "a", "b")
    await installation.succeed("sync")
    deploy("one", "a")
    await insert(connection, "b")
    await installation.start()
    await until(connection, IS_PARKED)
    deploy("one", "a", "b")
    await receiver.wait_for(1)


@pytest.mark.parametrize("routed", [False, None], ids=["explicit destination", "stored by an earlier release"])
async def test_job_that_was_not_routed_is_sent_with_any_topic(installation, deploy, connection, receiver, routed):
    deploy("one", "a")
    await insert(connection, "b", destination="crm")
    await connection.execute("UPDATE outbox.job SET routed = NULL WHERE %s::boolean IS NULL", [routed])
    await installation.succeed(*UNTIL_IDLE)
    assert received(receiver) == [("/one", "b")]


async def test_every_copy_of_a_routed_job_is_checked(installation, connection, receiver):
    topics = ["b", "relay.operation"]
    installation.configure({name: {"url": receiver.url(), "topics": topics} for name in ("crm", "erp")})
    await installation.succeed("sync")
    await insert(connection, "b")
    await connection.execute("SELECT outbox.write_event('operation', NULL, '{}')")
    installation.configure({name: {"url": receiver.url(), "topics": ["a"]} for name in ("crm", "erp")})
    await installation.succeed(*UNTIL_IDLE)
    assert receiver.arrivals == []
    assert sorted(set(await column(connection, "SELECT topic FROM outbox.parked_job"))) == topics


@pytest.mark.parametrize(
    "rule", [{"filter": {"path": "$.public", "eq": True}}, {"max_age_s": 1}, {"latest_only": ["*"]}], ids=str
)
async def test_discard_rules_do_not_apply_to_an_unlisted_topic(installation, deploy, connection, rule):
    deploy("one", "a", "b")
    await installation.succeed("sync")
    await insert(connection, "b", "b", "b")
    await connection.execute("INSERT INTO outbox.job (topic, payload) VALUES ('b', '{}')")
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '1 h'")
    deploy("one", "a", **rule)
    await installation.succeed(*UNTIL_IDLE)
    assert set(await column(connection, "SELECT status FROM outbox.job")) == {"pending", "blocked"}


async def test_destination_without_topics_is_drained(installation, deploy, connection, receiver):
    deploy("one", "a", "b")
    await installation.succeed("sync")
    await insert(connection, "a", "b", "a")
    deploy("one")
    await installation.succeed("sync")
    await installation.succeed(*UNTIL_IDLE)
    assert received(receiver) == [("/one", "a"), ("/one", "b"), ("/one", "a")]


async def test_draining_replica_does_not_send_a_topic_that_is_registered_later(
    installation, deploy, connection, receiver
):
    deploy("old", "a")
    await installation.succeed("sync")
    await insert(connection, "a")
    deploy("old")
    await installation.succeed("sync")
    await installation.start("old")
    await receiver.wait_for(1)
    deploy("new", "private")
    await installation.succeed("sync")
    await insert(connection, "private")
    await until(connection, "SELECT EXISTS (SELECT FROM outbox.parked_job WHERE topic = 'private')")
    assert received(receiver) == [("/old", "a")]


@pytest.mark.parametrize("step", [("sync",), (*MIGRATE, "--until-idle")], ids=["sync", "migrate"])
async def test_jobs_of_an_abandoned_topic_do_not_block_with_on_dead_skip(installation, deploy, connection, step):
    deploy("one", "a", "b")
    await installation.succeed("sync")
    await insert(connection, "b", "b", "a")
    deploy("one", "a", on_dead="skip")
    await installation.succeed(*step)
    await installation.succeed(*UNTIL_IDLE)
    assert await value(connection, "SELECT count(*) FROM outbox.job WHERE status IN ('pending', 'blocked')") == 3
    await connection.execute(LONG_AGO)
    summary = json.loads(await installation.succeed(*UNTIL_IDLE, "--json"))
    assert await rows(connection, JOBS) == [("b", "dead", 1), ("b", "dead", 1), ("a", "done", 1)]
    assert summary["dead"] == 2
    assert "no replica's configuration lists the topic b" in await installation.succeed("dead", "list")


async def park_removed_topic(installation, deploy, connection):
    """Removes the topic b while one entity has the jobs b, b and a, and lets a replica park the first."""
    deploy("one", "a", "b")
    await installation.succeed("sync")
    await insert(connection, "b", "b", "a")
    deploy("one", "a")
    await installation.succeed("sync")
    await installation.succeed(*UNTIL_IDLE)


@pytest.mark.parametrize("is_wanted", [True, False], ids=["send the jobs", "drop the jobs"])
async def test_removed_topic_blocks_its_entity_until_the_finding_is_followed(
    installation, deploy, connection, receiver, is_wanted
):
    await park_removed_topic(installation, deploy, connection)
    await connection.execute(LONG_AGO)
    await installation.succeed(*UNTIL_IDLE)
    assert await rows(connection, JOBS) == [("b", "dead", 1), ("b", "blocked", 0), ("a", "blocked", 0)]
    findings = json.loads((await installation.command("status", "--json")).output)["findings"]
    [remedy] = [each["remedy"] for each in findings if each["code"] == "dead_letters"]
    sync, redrive, cancel, discard = (command.split() for command in re.findall("`relay (.*?)`", remedy))
    if is_wanted:
        deploy("one", "a", "b")
    for command in (sync, [*redrive, "--yes"]) if is_wanted else ([*cancel, "--yes"], [*discard, "--yes"]):
        await installation.succeed(*command)
    await installation.succeed(*UNTIL_IDLE)
    assert [topic for _, topic in received(receiver)] == (["b", "b", "a"] if is_wanted else ["a"])
    sequences = [int(each.headers["Relay-Sequence"]) for each in receiver.arrivals]
    assert sequences == sorted(sequences)


async def test_status_shows_parked_jobs_before_they_are_a_finding(installation, deploy, connection):
    await park_removed_topic(installation, deploy, connection)
    await installation.start()
    await until(connection, "SELECT EXISTS (SELECT FROM outbox.replica)")
    output = (await installation.command("status", "crm")).output
    assert "topic unlisted, jobs are waiting for a replica that lists the topic b" in output
    assert "stuck until a replica lists the topic" in output
    lanes = json.loads((await installation.command("status", "--json")).output)["lanes"]
    assert [lane["why"] for lane in lanes] == ["unlisted"]
    assert re.search(r"retrying\W+0\n", output, re.IGNORECASE), output


async def test_job_keeps_waiting_if_the_latest_sync_listed_its_topic(installation, deploy, connection):
    deploy("one", "a", "b")
    await installation.succeed("sync")
    await insert(connection, "b")
    deploy("one", "a", "typo")
    await installation.succeed(*UNTIL_IDLE)
    await connection.execute(LONG_AGO)
    await connection.execute("UPDATE outbox.job SET run_at = now()")
    await installation.succeed(*UNTIL_IDLE)
    assert await rows(connection, JOBS) == [("b", "pending", 0)]
    job_id = await value(connection, "SELECT id FROM outbox.job")
    assert "lists the topic b" in await installation.succeed("job", "show", str(job_id))


async def test_canceled_job_is_no_longer_parked(installation, deploy, connection):
    deploy("one", "a", "b")
    await installation.succeed("sync")
    await insert(connection, "b")
    deploy("one", "a")
    await installation.succeed(*UNTIL_IDLE)
    await installation.succeed("job", "cancel", str(await value(connection, "SELECT job_id FROM outbox.parked_job")))
    await installation.succeed(*UNTIL_IDLE)
    assert (await value(connection, IS_PARKED), await rows(connection, JOBS)) == (False, [("b", "discarded", 0)])


async def test_parked_early_try_keeps_its_planned_attempt(installation, deploy, connection):
    deploy("one", "a", "b")
    await installation.succeed("sync")
    await insert(connection, "b")
    planned = await value(
        connection,
        """UPDATE outbox.job SET attempts = 1, claims = 1, planned_at = now() + interval '1 h', not_before = now(),
                                 failure_since = now(), failure_kind = 'unavailable' RETURNING planned_at""",
    )
    deploy("one", "a")
    await installation.succeed(*UNTIL_IDLE)
    deploy("one", "a", "b")
    await installation.succeed(*UNTIL_IDLE)
    assert await rows(connection, "SELECT status, planned_at FROM outbox.job") == [("done", planned)]


@pytest.mark.parametrize("is_served", [False, True], ids=["rolled back", "another service lists it"])
async def test_catalog_topic_that_a_sync_kept_is_abandoned_unless_a_replica_lists_it(
    installation, connection, receiver, is_served
):
    installation.environment["ENDPOINT_KEY"] = KEY
    installation.configure_one("other", {}, endpoints={**SECTION, "topics": {"a": {}}})
    installation.configure({}, endpoints={**SECTION, "topics": {"a": {}}})
    await installation.succeed("migrate")
    await installation.succeed("sync")
    await connection.execute(
        "SELECT outbox.add_endpoint('acme', %s, secret => %s, on_dead => 'block')", [receiver.url(), SECRET]
    )
    installation.configure({}, endpoints={**SECTION, "topics": {"b": {}}})
    await installation.succeed("sync")
    await insert(connection, "a", "b", tenant="acme")
    await installation.succeed(*UNTIL_IDLE)
    await connection.execute(LONG_AGO)
    if is_served:
        assert await (await installation.spawn("other", (*UNTIL_IDLE, "--json"))).ended() == 0
    await installation.succeed(*UNTIL_IDLE)
    expected = [("a", "done", 1), ("b", "done", 1)] if is_served else [("a", "dead", 1), ("b", "blocked", 0)]
    assert await rows(connection, JOBS) == expected


@pytest.mark.parametrize("synced", [["a"], []], ids=["other topics", "no topics"])
async def test_topic_that_was_never_synced_is_abandoned_after_a_revert(installation, deploy, connection, synced):
    deploy("one", *synced)
    await installation.succeed("sync")
    deploy("one", *synced, "b")
    await installation.succeed(*UNTIL_IDLE)
    deploy("one", *synced)
    await insert(connection, "b")
    await insert(connection, "a", destination="crm")
    await installation.succeed(*UNTIL_IDLE)
    await connection.execute(LONG_AGO)
    await installation.succeed(*UNTIL_IDLE)
    assert await rows(connection, JOBS) == [("b", "dead", 1), ("a", "blocked", 0)]


@pytest.mark.parametrize("synced", ["a", "b"], ids=["synced topic", "topic that a start added"])
async def test_backlog_waits_for_the_sync_after_migrate_without_topics(installation, deploy, connection, synced):
    deploy("one", synced)
    await installation.succeed("sync")
    deploy("one", *{"a", synced})
    await installation.succeed(*UNTIL_IDLE)
    await insert(connection, "a")
    deploy("one")
    await installation.succeed(*MIGRATE, "--until-idle")
    await connection.execute(LONG_AGO)
    await installation.succeed(*UNTIL_IDLE)
    await installation.succeed("sync")
    await installation.succeed(*UNTIL_IDLE)
    assert await rows(connection, JOBS) == [("a", "done", 1)]


async def test_backfill_copies_and_moved_jobs_wait_for_a_replica_that_lists_them(installation, connection, receiver):
    source, crm = {"url": receiver.url("/source"), "topics": ["b"]}, {"url": receiver.url("/old"), "topics": ["a"]}
    installation.configure_one("old", {"source": source, "crm": crm})
    installation.configure({"source": source})
    await installation.succeed("sync")
    await insert(connection, "b")
    installation.configure({"source": source, "crm": {"url": receiver.url("/new"), "topics": ["a", "b"]}})
    await installation.succeed("sync")
    await insert(connection, "b")
    assert await (await installation.spawn("old", (*UNTIL_IDLE, "--json"))).ended() == 0
    await installation.succeed("backfill", "crm", "--from", "source")
    assert await (await installation.spawn("old", (*UNTIL_IDLE, "--json"))).ended() == 0
    await installation.succeed(*UNTIL_IDLE)
    assert received(receiver) == [("/source", "b")] * 2 + [("/new", "b")] * 2
