"""`relay job show` explains a job's state and history, including why it has not been delivered."""

from base64 import b64encode

from tests.integration.cli.jobs import DEAD, DONE, RUNNING, TRACE, Insert, record_failure
from tests.integration.cli.running import Relay
from tests.support.queries import Connection


async def test_job_show_command_counts_leases_that_expired_without_an_outcome(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(**DONE)
    for claim in (1, 2):
        await record_failure(connection, job, "the lease lapsed before an outcome was written", claim=claim)
    await connection.execute("UPDATE outbox.attempt SET error_class = 'lease_expired'")
    assert (
        (await relay("job", "show", str(job)))
        .out.splitlines()[0]
        .endswith("; 2 leases expired without a recorded outcome")
    )


async def test_job_show_command_prints_the_waiting_reason_then_the_job_fields_and_attempts(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    head = await insert(entity_key="order-1", attempts="3", claims="3", run_at="now() + interval '90 s'")
    await record_failure(connection, head, "503 Service Unavailable", claim=3, response=b"try \x1b[31mlater\n")
    job = await insert(entity_key="order-1", status="'blocked'", key="event-7")
    shown = await relay("job", "show", str(job))
    assert (shown.code, shown.err) == (0, "")
    why, _, *facts = shown.out.splitlines()
    assert why.startswith(f"job {job} for billing: waiting for job {head} of the same entity, which will be retried")
    assert why.endswith(": 503 Service Unavailable")
    assert "  status           blocked" in facts
    assert "  idempotency key  event-7" in facts

    [*_, attempt, forgotten] = (await relay("job", "show", str(head))).out.splitlines()
    assert attempt.split()[2:6] == ["250", "ms", "r1-0badcafe", TRACE]
    assert attempt.endswith("  request 1 failed: 503 Service Unavailable")
    assert forgotten == "  up to 2 other requests are no longer stored"


async def test_job_show_command_prints_the_latest_response_first_and_only_once(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(attempts="2", claims="2", run_at="now() + interval '1 h'")
    for claim in (1, 2):
        await record_failure(connection, job, "503 Service Unavailable", claim=claim, response=b"try \x1b[31mlater\n")
    shown = (await relay("job", "show", str(job))).out
    assert shown.splitlines()[3:5] == ["  latest response: 503", "  try \\x1b[31mlater\\n"]
    assert [shown.count(each) for each in ("mlater", "next retry", "retrying", "attempts left    10 of 12")] == [1] * 4


async def test_earlier_failure_is_not_shown_as_the_latest_response_of_a_delivered_job(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(**DONE, locked_by="'204'")
    await record_failure(connection, job, "503 Service Unavailable", claim=1, response=b"busy")
    lines = (await relay("job", "show", str(job))).out.splitlines()
    assert (lines[2:4], lines[-2:]) == (["  latest response: 204", ""], ["  response to request 1:", "  busy"])


async def test_stored_successful_response_is_shown_as_the_latest_response(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(**DONE, locked_by="'202'")
    await record_failure(connection, job, "503 Service Unavailable", claim=1, response=b"busy")
    await connection.execute(
        "INSERT INTO outbox.response (job_id, delivered_at, body) SELECT id, finished_at, 'queued' FROM outbox.job"
    )
    assert (await relay("job", "show", str(job))).out.splitlines()[2:4] == ["  latest response: 202", "  queued"]


async def test_replayed_job_lists_each_delivery(relay: Relay, insert: Insert, connection: Connection) -> None:
    job = await insert(**DONE | {"attempts": "1"}, redrive="true", revived="true")
    await connection.execute(
        "INSERT INTO outbox.delivery (job_id, attempt, delivered_at) VALUES (%s, 1, '2026-01-01 00:00Z')", (job,)
    )
    top, _, history = (await relay("job", "show", str(job))).out.partition("EVENT")
    assert ("attempt" in top, "redriven" in top) == (False, False)
    assert ("request 1 succeeded" in history, "request 2 succeeded" in history) == (True, True)


async def test_failing_job_leads_with_its_failures_its_next_retry_and_when_the_relay_gives_up(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(
        attempts="3", claims="9", run_at="now() + interval '90 min 30 s'", planned_at="now() + interval '2 h'"
    )
    for claim in range(1, 10):
        await record_failure(connection, job, "503 Service Unavailable", claim=claim)
    await connection.execute("UPDATE outbox.attempt SET attempt = least(claim, 4)")
    shown = (await relay("job", "show", str(job))).out
    assert shown.splitlines()[:2] == [
        f"job {job} for billing: failed 9 times; next retry in 1 h 30 min; last error: 503 Service Unavailable",
        "the relay gives up in 1 d 9 h at the earliest",
    ]
    assert "attempts left    9 of 12 (not every request uses an attempt)" in shown
    assert ("planned attempt" in shown, "uncounted" in shown) == (False, False)
    story = (await relay("job", "show", str(job), "--json")).json["job"]["story"]
    assert story["planned_at"] > story["next_request_at"]
    assert [request["used_attempt"] for request in story["requests"]] == [True] * 3 + [False] * 6


async def test_job_timeline_is_in_chronological_order(relay: Relay, insert: Insert, connection: Connection) -> None:
    job = await insert(**DONE, traceparent=f"'00-{TRACE}-b7ad6b7169203331-01'", created_at="'2026-01-01 00:00Z'")
    await record_failure(connection, job, "503 Service Unavailable", claim=1)
    await connection.execute("UPDATE outbox.attempt SET failed_at = '2026-01-01 00:01Z'")
    await connection.execute(
        "INSERT INTO outbox.operation (at, actor, verb, job_id, detail)"
        " VALUES ('2026-01-01 00:02Z', 'ada', 'retry', %s, '{\"why\": \"it works again\"}')",
        (job,),
    )
    await connection.execute(
        "UPDATE outbox.job SET locked_by = '204', run_at = finished_at - interval '0.5 s',"
        " scheduled_at = '2026-01-01 00:00:30Z'"
    )
    story = (await relay("job", "show", str(job), "--json")).json["timeline"]
    assert [(each["event"], each["duration_s"], each["trace_id"]) for each in story] == [
        ("inserted", None, TRACE),
        ("became due as scheduled", None, None),
        ("request 1 failed: 503 Service Unavailable", 0.25, TRACE),
        ("retry by ada: it works again", None, None),
        ("request 2 succeeded with status 204", 0.5, None),
    ]


async def test_job_show_command_includes_the_replica_that_is_running_the_job(relay: Relay, insert: Insert) -> None:
    head = await insert(entity_key="order-1", **RUNNING)
    behind = await insert(entity_key="order-1", status="'blocked'")
    shown = await relay("job", "show", str(head))
    assert " running on replica r1-0badcafe, " in shown.out
    assert " running on replica r1-0badcafe, " in (await relay("job", "show", str(behind))).out
    assert (await relay("job", "show", str(behind), "--json")).json["job"]["holder"]["locked_by"] == "r1-0badcafe"


async def test_job_show_command_prints_stored_responses_as_text_or_base64(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(**DEAD, holds_lane="false")
    cut = ("é" * 2048).encode()[:-1] + b"y"
    for claim, response in enumerate((b"busy", b"busy", b"\xff\x00", b"x" + "é".encode() * 2047 + b"\xc3", cut), 1):
        await record_failure(connection, job, "503", claim=claim, response=response)
    for verb in ("job", "dead"):
        failures = (await relay(verb, "show", str(job), "--json")).json["job"]["failures"]
        assert [(each["response"], each["response_base64"]) for each in failures] == [
            ("busy", None), ("busy", None), (None, "/wA="), ("x" + "é" * 2047, None), (None, b64encode(cut).decode()),
        ]  # fmt: skip
        assert {each["trace_id"] for each in failures} == {TRACE}
        lines = (await relay(verb, "show", str(job))).out.splitlines()
        assert lines[lines.index("  response to requests 1, 2:") + 1] == "  busy"
        assert lines[lines.index("  response to request 3:") + 1] == "  base64: /wA="
        assert lines[lines.index("  response to request 4:") + 1] == "  x" + "é" * 2047


async def test_job_show_json_includes_the_waiting_reason_the_blocking_job_and_failed_attempts(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    head = await insert(entity_key="order-1", **DEAD, holds_lane="true")
    await record_failure(connection, head, "500 Internal Server Error", claim=12)
    job = await insert(entity_key="order-1", status="'blocked'")
    shown = (await relay("job", "show", str(job), "--json")).json
    assert shown["why"].endswith("500 Internal Server Error; redrive or discard that job")
    assert shown["content"] is None
    assert (shown["job"]["id"], shown["job"]["status"], shown["job"]["failures"]) == (job, "blocked", [])
    assert (shown["job"]["holder"]["id"], shown["job"]["holder"]["status"]) == (head, "dead")
    assert shown["job"]["holder"]["finished_at"] == "2026-01-02T03:04:05+00:00"
    dead = (await relay("job", "show", str(head), "--json")).json
    [failure] = dead["job"]["failures"]
    assert (failure["error_class"], failure["status"], failure["duration_s"]) == ("status", 503, 0.25)


async def test_job_show_command_by_idempotency_key_prints_the_job_for_every_destination(
    relay: Relay, insert: Insert
) -> None:
    done = await insert("billing", key="event-7", **DONE)
    waiting = await insert("search", key="event-7")
    await insert("search", key="event-8")
    shown = await relay("job", "show", "event-7")
    whys = [line for line in shown.out.splitlines() if line.startswith("job ")]
    assert whys[0] == f"job {done} for billing: delivered at 2026-01-02 03:04:05Z"
    assert whys[1].startswith(f"job {waiting} for search: due for ")
    assert whys[1].endswith("; no replica is connected")
    assert len(whys) == 2
    assert [each["job"]["id"] for each in (await relay("job", "show", "event-7", "--json")).lines] == [done, waiting]


async def test_numeric_argument_is_tried_as_a_job_id_before_an_idempotency_key(relay: Relay, insert: Insert) -> None:
    first = await insert(key="2")
    second = await insert(key="77")
    assert (await relay("job", "show", "2", "--json")).json["job"]["id"] == second
    assert (await relay("job", "show", "2", "--key", "--json")).json["job"]["id"] == first
    assert (await relay("job", "show", "77", "--json")).json["job"]["id"] == second


async def test_idempotency_key_is_found_even_after_12000_newer_jobs(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    """Undelivered jobs are listed first, because finding them needs no scan of the finished jobs."""
    kinds = (RUNNING, {**DEAD, "holds_lane": "false"}, {"attempts": "1", "claims": "1"})
    old = [await insert(key="old", **kind) for kind in kinds]
    old += [await insert(key="old", entity_key="e", status="'blocked'"), await insert(None, topic="x.y", key="old")]
    done = await insert("search", key="old", **DONE)
    async with connection.transaction():
        # Disable triggers and set `claims`, so that these rows skip the validation of producer input.
        await connection.execute("SET LOCAL session_replication_role = replica")
        await connection.execute(
            "INSERT INTO outbox.job (destination, topic, payload, claims, status, finished_at, holds_lane) "
            "SELECT 'search', 'order.paid', '{}', 1, 'done', now(), false FROM generate_series(1, 12000)"
        )
    newest = await insert("search", key="old", **DONE)
    shown = await relay("job", "show", "old", "--json")
    assert [each["job"]["id"] for each in shown.lines] == [*old, done, newest]


async def test_payload_and_headers_are_shown_only_with_the_payload_option(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    job = await insert(payload='{"total":  "19.99"}', headers="""'{"X-Shop": "seven"}'""")
    assert "19.99" not in (await relay("job", "show", str(job))).out
    assert "seven" not in (await relay("job", "show", str(job), "--json")).out
    shown = await relay("job", "show", str(job), "--payload")
    assert shown.out.splitlines()[-2:] == ["  X-Shop: seven", '  {"total":  "19.99"}']
    content = (await relay("job", "show", str(job), "--payload", "--json")).json["content"]
    assert content == {"text": '{"total":  "19.99"}', "base64": None, "headers": {"X-Shop": "seven"}}
    await connection.execute(
        "UPDATE outbox.job SET payload = NULL, body = '\\xff00', content_type = 'application/x' WHERE id = %s", (job,)
    )
    content = (await relay("job", "show", str(job), "--payload", "--json")).json["content"]
    assert (content["text"], content["base64"]) == (None, "/wA=")


async def test_unknown_id_or_key_exits_with_5(relay: Relay) -> None:
    for sought in ("4711", "no-such-key", "9" * 30, "it's"):
        shown = await relay("job", "show", sought)
        assert (shown.code, shown.out) == (5, "")
        assert sought in shown.err
        assert shown.err.startswith("relay: no job has the id or idempotency key ")
        assert len(shown.err.splitlines()) == 1


async def test_control_characters_are_escaped(relay: Relay, insert: Insert, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.destination (name, paused_at, paused_why) VALUES ('billing', now(), E'so\\x1b[2J\\nthere')"
    )
    job = await insert(entity_key="order\x1b]0;x\x07")
    shown = await relay("job", "show", str(job))
    assert shown.code == 0
    assert all(line.isprintable() for line in shown.out.splitlines())


async def test_attempts_of_a_deleted_job_are_not_shown(relay: Relay, connection: Connection) -> None:
    await record_failure(connection, 5, "503")
    assert (await relay("job", "show", "5")).code == 5


async def test_job_scheduled_after_the_year_9999_is_shown(relay: Relay, insert: Insert) -> None:
    job = await insert(run_at="'9999-12-31 23:59:59-05'", scheduled_at="'9999-12-31 23:59:59-05'")
    shown = await relay("job", "show", str(job))
    assert shown.code == 0
    assert shown.out.startswith(f"job {job} for billing: scheduled for a time after the year 9999, in 29")
    as_json = (await relay("job", "show", str(job), "--json")).json
    assert as_json["job"]["run_at"] == as_json["job"]["scheduled_at"] == "9999-12-31T23:59:59.999999+00:00"
    assert (await relay("status")).code == 0
    cancelled = await relay("job", "cancel", "--destination", "billing", "--yes")
    assert cancelled.out.startswith("1 matched: 1 cancelled")


async def test_job_from_before_the_year_1_is_shown(relay: Relay, insert: Insert) -> None:
    job = await insert(created_at="'0044-03-15 BC'", **DONE | {"finished_at": "'4713-01-01 BC'"})
    shown = await relay("job", "show", str(job))
    assert shown.code == 0
    assert shown.out.startswith(f"job {job} for billing: delivered at a time before the year 1")


async def test_dead_letters_of_any_year_are_shown(relay: Relay, insert: Insert) -> None:
    ancient, future = [
        await insert(**DEAD | {"finished_at": finished, "holds_lane": "false"})
        for finished in ("'4713-01-01 BC'", "'294276-01-01'")
    ]
    listed = await relay("dead", "list")
    assert [line.split()[:9] for line in listed.out.splitlines()[1:-1]] == [
        [str(ancient), "billing", "order.paid", "-", "a", "time", "before", "the", "year"]
    ]
    assert "dead since a time after the year 9999" in (await relay("dead", "show", str(future))).out
