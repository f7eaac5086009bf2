"""Real replicas send `relay.job.delayed` and `relay.job.recovered` once per incident."""

import json

import pytest

from tests.support.modes import modes
from tests.support.queries import rows, until
from tests.support.receiver import accept, status
from tests.support.waiting import eventually

UNROUTED = "INSERT INTO outbox.job (topic, payload) VALUES ('typo', '{}')"


async def configure(mode, failing_after_s):
    ops = {"url": mode.receiver.url(), "topics": ["relay.job.*"]}
    defaults = {"failing_after_s": failing_after_s}
    mode.installation.configure({"ops": ops}, defaults=defaults, retention={"sweep_s": 0.1})
    await mode.installation.succeed("sync")


@pytest.mark.slow
@modes("run", without=["endpoint"])
async def test_incident_is_reported_once_by_two_replicas_and_across_a_restart(mode, connection, receiver):
    async def has_received(number):
        await mode.restart_if_run()
        return len({each.key for each in receiver.completed}) >= number

    await configure(mode, 0.5)
    await connection.execute(UNROUTED)
    await mode.start("one")
    await mode.start("two")
    await eventually(lambda: has_received(1))
    for replica in mode.installation.replicas:
        await (replica.ended() if mode.name == "run" else replica.stop())
    await mode.start("three")
    await mode.installation.succeed("job", "cancel", "--unrouted", "--yes", "--why", "a typo", *mode.option)
    await eventually(lambda: has_received(2))
    assert [json.loads(each.body)["type"] for each in receiver.completed] == [
        "relay.job.delayed",
        "relay.job.recovered",
    ]


@pytest.mark.slow
@modes("sleeping", without=["single", "endpoint", "several", "run"])
async def test_incident_check_wakes_a_sleeping_database_only_to_send_an_event(mode, connection, receiver):
    await configure(mode, 3_600)
    await connection.execute(UNROUTED)
    replica = await mode.start()
    await replica.event("database_asleep")
    sampled = await rows(connection, "SELECT taken_at FROM outbox.sample")
    for _ in range(2):
        await connection.execute("UPDATE outbox.incident_state SET next_check_at = now()")
        await until(connection, "SELECT next_check_at > now() FROM outbox.incident_state")
    assert await rows(connection, "SELECT taken_at FROM outbox.sample") == sampled
    assert len(replica.logged("database_awake")) == 1
    await connection.execute(
        "UPDATE outbox.incident_state"
        " SET next_check_at = now(), incidents = jsonb_set(incidents, '{outbox:routing,since_s}', '1')"
    )
    await receiver.wait_for(1)


@pytest.mark.slow
@modes("sleeping", without=["single", "endpoint", "several", "run"])
async def test_lost_capture_opens_an_incident_in_a_database_that_never_had_a_job(mode, connection, receiver):
    await configure(mode, 0.5)
    await connection.execute("CREATE TABLE public.item (id integer PRIMARY KEY); SELECT outbox.capture('public.item')")
    try:
        await mode.start()
        await until(connection, "SELECT count(*) > 0 FROM outbox.visit")
        await connection.execute("DROP TABLE public.item; CREATE TABLE public.item (id integer PRIMARY KEY)")
        await receiver.wait_for(1)
    finally:
        await connection.execute("DROP TABLE public.item; DROP SCHEMA outbox_capture CASCADE")
    assert json.loads(receiver.completed[0].body)["data"]["code"] == "capture_broken"


@pytest.mark.long
@pytest.mark.timeout(300)
@modes("single", without=["endpoint"])
async def test_failing_topic_is_reported_as_an_incident_while_other_topics_succeed(mode, receiver):
    def events():
        return [json.loads(each.body) for each in receiver.completed if each.path == "/ops"]

    async def respond(arrival):
        return await (status(500) if arrival.body == b'"paid"' else accept)(arrival)

    async def has_received(number):
        await mode.insert("shop", topic="order.created")
        await mode.restart_if_run()
        return len(events()) >= number

    receiver.responder = respond
    shop = {"url": receiver.url("/shop"), "failing_after_s": 5, "retry": {"base_s": 5, "cap_s": 10}}
    mode.installation.configure({"shop": shop, "ops": {"url": receiver.url("/ops"), "topics": ["relay.job.*"]}})
    await mode.installation.succeed("sync")
    await mode.insert("shop", 4, payload='"paid"')
    await mode.start()
    await eventually(lambda: has_received(1), every_s=2, within_s=90)
    receiver.responder = accept
    await eventually(lambda: has_received(2), every_s=2)
    assert [(each["type"], each["data"]["code"]) for each in events()] == [
        ("relay.job.delayed", "jobs_failing"),
        ("relay.job.recovered", "jobs_failing"),
    ]
