"""Span attributes that identify the job and explain the kind and timing of each attempt."""

import pytest

from tests.support.installation import NO_EARLY_TRIES
from tests.support.modes import Mode, modes
from tests.support.queries import until
from tests.support.receiver import status
from tests.support.telemetry.collector import Attributes, Collector

HOUR_S = 3600
HOURS = {"base_s": 10 * HOUR_S, "cap_s": 10 * HOUR_S}
DUE_IN_S = "SELECT date_part('epoch', run_at - now()) FROM outbox.job"


@pytest.fixture
def installation(traced):
    """Makes the `mode` fixture start traced replicas, with the tracing settings shown in the manual."""
    traced.environment |= {"RELAY_TRACING_KEYS": "true", "RELAY_TRACING_STATEMENTS": "false"}
    return traced


async def exported(collector: Collector, count: int) -> list[Attributes]:
    """Waits for at least `count` spans, and returns the attributes of all spans, ordered by start time."""
    await collector.wait_until(lambda: len(collector.spans) >= count)
    return [span.attributes for span in sorted(collector.spans, key=lambda span: span.began_ns)]


@modes("single")
async def test_each_delivered_job_has_one_span_with_keys_priority_and_wait_time(mode: Mode, collector, connection):
    await mode.configure("shop")
    await mode.insert("shop", 3, entities=1, priority=2)
    await mode.insert("shop", priority=0)
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '1 h'")
    replica = await mode.start()
    await mode.delivered()
    await (replica.ended() if mode.name == "run" else replica.stop())

    spans = await exported(collector, 4)
    names = ("messaging.message.id", "outbox.entity_key", "outbox.idempotency_key", "outbox.priority")
    jobs = await connection.execute("SELECT id::text, entity_key, idempotency_key, priority FROM outbox.job")
    assert {tuple(map(span.get, names)) for span in spans} == set(await jobs.fetchall())
    assert [span["outbox.waited_s"] // HOUR_S for span in spans] == [1] * 4


@modes("single")
async def test_span_of_a_discarded_job_has_the_entity_and_idempotency_keys(mode: Mode, collector, connection):
    await mode.configure("shop")
    await mode.insert("shop", entity_key="order-42", idempotency_key="paid-42")
    await connection.execute("UPDATE outbox.job SET expires_at = now()")
    await mode.start()

    [span] = await exported(collector, 1)
    assert span["outbox.discard_reason"] == "expired"
    assert (span["outbox.entity_key"], span["outbox.idempotency_key"]) == ("order-42", "paid-42")


@pytest.mark.long
@modes("single", without=["endpoint", "run"])
async def test_span_of_a_failed_early_retry_has_the_delay_until_the_next_regular_attempt(
    mode: Mode, collector, connection
):
    await mode.configure("shop", retry=HOURS | NO_EARLY_TRIES)
    mode.receiver.responder = status(422)
    await mode.insert("shop", priority=3)
    await mode.start()
    await until(connection, "SELECT count(*) = 1 FROM outbox.attempt")
    await mode.installation.succeed("resume", "--now", "shop")

    first, early = await exported(collector, 2)
    # A span ends before its job is settled.
    await until(connection, "SELECT run_at > now() FROM outbox.job")
    [(due_in_s,)] = await (await connection.execute(DUE_IN_S)).fetchall()
    assert (early["outbox.attempt_kind"], early["outbox.priority"]) == ("early", 3)
    assert [span["outbox.retry_in_s"] for span in (first, early)] == pytest.approx([due_in_s] * 2, rel=0.01)


@pytest.mark.long
@modes("single", without=["run"])
async def test_spans_for_a_failing_destination_have_the_attempt_kinds_first_probe_and_extra(mode: Mode, collector):
    await mode.configure("shop", retry=HOURS | NO_EARLY_TRIES)
    mode.receiver.responder = status(500)
    await mode.insert("shop", 500)
    await mode.start()

    kinds = {"first", "probe", "extra"}
    await collector.wait_until(lambda: {span.attributes["outbox.attempt_kind"] for span in collector.spans} == kinds)


@modes("single", without=["run"])
async def test_final_attempt_span_has_no_retry_delay_and_a_redrive_has_kind_redrive(mode: Mode, collector, connection):
    await mode.configure("shop")
    mode.receiver.responder = status(422)
    [job] = await mode.insert("shop", max_attempts=1)
    await mode.start()
    await until(connection, "SELECT status = 'dead' FROM outbox.job WHERE id = %s", job)
    await mode.installation.succeed("dead", "redrive", str(job), "--yes", *mode.option)

    died, redriven = await exported(collector, 2)
    assert "outbox.retry_in_s" not in died
    assert redriven["outbox.attempt_kind"] == "redrive"


@modes("several", without=["endpoint", "sleeping", "run"])
async def test_job_show_command_prints_span_attributes_that_identify_the_delivery(mode: Mode, collector):
    await mode.configure("shop")
    for each in mode.connections[1:]:
        await mode.insert("shop", into=each)
    [job] = await mode.insert("shop", entity_key="order-42")
    await mode.start()
    await mode.delivered()

    shown = await mode.installation.command("job", "show", str(job), *mode.option)
    line = shown.output.partition("search traces")[2].splitlines()[0]
    search = dict(each.split("=") for each in line.split())
    found = [span for span in await exported(collector, len(mode.connections)) if search.items() <= span.items()]
    assert [span["outbox.entity_key"] for span in found] == ["order-42"]
    assert ("outbox.database" in search) == (mode.name == "several")
