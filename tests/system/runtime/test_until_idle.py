"""`relay run --until-idle` (a "run"): what it delivers, when it exits, and which state carries over to the next run."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from itertools import pairwise
from typing import Any

import pytest
from aiohttp import web

from relay.model.fleet import HEARTBEAT_S
from tests.support import databases
from tests.support.configuration import database_settings
from tests.support.database_list import ControlDatabase
from tests.support.endpoints.installation import enable
from tests.support.installation import NO_EARLY_TRIES, Installation
from tests.support.ports import free_port
from tests.support.queries import Connection, counts, rows, until
from tests.support.receiver import Arrival, Receiver, accept, status

Several = Callable[..., dict[str, str]]

INSERT = (
    "INSERT INTO outbox.job (topic, destination, entity_key, payload)"
    " SELECT 't', %s, 'entity-' || n %% nullif(%s, 0), '{}' FROM generate_series(1, %s) n"
)
LATE_RETRY = {"base_s": 3_600, "cap_s": 3_600, **NO_EARLY_TRIES}
WAITED = """UPDATE outbox.job
               SET (run_at, planned_at, created_at) = (SELECT t, t, t FROM (VALUES (now() - %s::interval)) v (t))"""
FAILING_FOR = """UPDATE outbox.query_capture SET error_since = now() - interval '{0}';
                 UPDATE outbox.capture_scan SET error_since = now() - interval '{0}'"""
AGE_ROWS = "UPDATE outbox.replica SET seen_at = seen_at - interval '10 minutes'"


async def run(installation: Installation, *options: str, code: int = 0) -> dict[str, Any]:
    """Runs `relay run --until-idle`, and returns its JSON summary."""
    return summary_of(await installation.command("run", "--until-idle", "--json", *options), code)


async def run_to_its_limit(installation: Installation) -> dict[str, Any]:
    """Runs with the shortest time limit in which this machine reaches the database, and returns the JSON summary."""
    for limit in ("1s", "4s", "16s"):
        done = await installation.command("run", "--until-idle", "--json", "--time-limit", limit)
        if "no response within the time limit" not in done.error:
            break
    return summary_of(done, 0)


def summary_of(done, code: int) -> dict[str, Any]:
    assert done.code == code, done.error
    assert "crashed" not in done.error
    return json.loads(done.output)


async def test_run_delivers_all_ordered_jobs_and_prints_a_summary(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    await connection.execute(INSERT, ("shop", 2, 60))
    done = await installation.command("run", "--until-idle")
    assert done.code == 0
    assert done.output.startswith("idle after ")
    assert done.output.endswith("s: 60 delivered, 0 failed attempts, 0 dead\n")
    assert await counts(connection) == {"done": 60}


async def test_run_does_not_wait_for_paused_scheduled_or_backed_off_jobs(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    receiver.responder = status(500)
    installation.configure({"paused": {"url": receiver.url()}, "shop": {"url": receiver.url(), "retry": LATE_RETRY}})
    await installation.command("sync")
    await installation.command("pause", "paused")
    await connection.execute(INSERT, ("paused", 0, 3))
    await connection.execute(INSERT, ("shop", 1, 3))
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at) VALUES ('t', 'shop', '{}', now() + '1 h')"
    )
    assert (await run(installation)).items() >= {"ended": "idle", "delivered": 0, "failed": 1}.items()


async def test_run_summary_lists_paused_destinations_even_without_jobs(installation: Installation) -> None:
    destinations = {name: {"url": "http://127.0.0.1:9/"} for name in ("paused", "shop")}
    installation.configure(destinations | {"foreign": destinations["shop"]})
    await installation.command("sync")
    for name in ("paused", "foreign"):
        await installation.command("pause", name)
    installation.configure(destinations)
    assert (await run(installation))["held"] == ["paused"]
    assert (await installation.command("run", "--until-idle")).output.endswith("; held back: paused\n")


@pytest.mark.long
@pytest.mark.parametrize("limit", ["rate_per_s", pytest.param("rate_per_s_total", marks=pytest.mark.long)])
async def test_run_waits_for_rate_limited_jobs(
    installation: Installation, connection: Connection, receiver: Receiver, limit: str
) -> None:
    # The rate is so low that the database falls asleep between the two jobs.
    installation.configure({"shop": {"url": receiver.url(), limit: 0.4}})
    await connection.execute(INSERT, ("shop", 0, 2))
    assert (await run(installation)).items() >= {"ended": "idle", "delivered": 2}.items()


async def test_time_limit_leaves_unsent_jobs_pending_without_counting_an_attempt(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "rate_per_s": 0.001}})
    await connection.execute(INSERT, ("shop", 0, 3))
    summary = await run_to_its_limit(installation)
    assert summary["ended"] == "time_limit"
    left = await rows(connection, "SELECT status, attempts FROM outbox.job WHERE status <> 'done'")
    assert left == [("pending", 0)] * (3 - summary["delivered"])


async def test_run_logs_an_error_if_its_time_limit_is_too_short_for_rate_per_s_total(
    installation: Installation,
) -> None:
    limits = {"slow": {"rate_per_s_total": 0.01}, "quick": {"rate_per_s_total": 1}, "own": {"rate_per_s": 0.01}}
    installation.configure({name: {"url": "http://127.0.0.1:9/", **each} for name, each in limits.items()})
    done = await installation.command("run", "--until-idle", "--time-limit", "1m")
    errors = [each for each in map(json.loads, done.error.splitlines()) if each["event"] == "time_limit_too_short"]
    assert [(each["destination"], each["needed_s"]) for each in errors] == [("slow", HEARTBEAT_S + 100)]


async def test_jobs_overdue_finding_suggests_a_longer_time_limit_if_rate_per_s_total_is_low(
    installation: Installation, connection: Connection
) -> None:
    slow = {"url": "http://127.0.0.1:9/", "rate_per_s_total": 0.01}
    installation.configure({"slow": slow}, database={"visit_s": "1m"})
    await installation.command("sync")
    await connection.execute(INSERT, ("slow", 0, 1))
    await connection.execute(
        "UPDATE outbox.job SET run_at = now() - interval '1 h', created_at = now() - interval '1 h'"
    )
    await run_to_its_limit(installation)
    [finding] = json.loads((await installation.command("status", "--json")).output)["findings"]
    assert finding["code"] == "jobs_overdue"
    assert "in its first 1 min 45 s" in finding["remedy"]
    assert "--time-limit" in finding["remedy"]


@pytest.mark.long
async def test_run_reclaims_an_expired_lease_and_deletes_old_jobs(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    await connection.execute(INSERT, ("shop", 0, 2))
    await connection.execute(
        "UPDATE outbox.job SET status = 'running', attempts = 1, claims = 1, locked_by = 'killed', locked_until = now()"
    )
    await connection.execute(
        "UPDATE outbox.job SET status = 'done', holds_lane = false, locked_by = NULL, locked_until = NULL,"
        " finished_at = now() - interval '2 days' WHERE id = (SELECT min(id) FROM outbox.job)"
    )
    assert (await run(installation)).items() >= {"reclaimed": 1, "delivered": 1, "failed": 0}.items()
    assert await counts(connection) == {"done": 1}


@pytest.mark.long
async def test_concurrent_runs_and_a_replica_with_the_same_web_port_deliver_each_job_once(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "max_in_flight": 2}}, web={"port": free_port()})
    await installation.start()
    await connection.execute(INSERT, ("shop", 10, 200))
    await asyncio.gather(run(installation), run(installation))
    await until(connection, "SELECT bool_and(status = 'done') FROM outbox.job")
    assert len({each.sequence for each in receiver.arrivals}) == len(receiver.arrivals) == 200


async def test_sigterm_lets_a_run_finish_its_request_and_the_summary_reports_the_signal(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    async def stop(arrival: Arrival) -> web.StreamResponse:
        replica.signal(signal.SIGTERM)
        await replica.event("stopping")
        return await accept(arrival)

    receiver.responder = stop
    installation.configure({"shop": {"url": receiver.url()}})
    await connection.execute(INSERT, ("shop", 1, 2))
    replica = await installation.spawn(arguments=("run", "--until-idle", "--json"))
    assert await replica.ended() == 0
    assert replica.events[-1].items() >= {"ended": "signal", "delivered": 1}.items()


async def test_status_command_reports_no_problem_between_runs_but_reports_missed_runs(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, database={"visit_s": "1h"})
    await installation.command("sync")
    await run(installation)
    await connection.execute("UPDATE outbox.visit SET seen_at = seen_at - interval '90 minutes'")
    await installation.succeed("status", "--fail-on-findings")
    await connection.execute("UPDATE outbox.visit SET seen_at = seen_at - interval '90 minutes'")
    done = await installation.command("status", "--fail-on-findings")
    assert done.code == 8
    assert "the runs or visits that were expected every 1 h have stopped" in " ".join(done.output.split())


@pytest.mark.long
async def test_run_starts_with_probes_if_the_destination_failed_in_the_previous_run(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    receiver.responder = status(503)
    installation.configure({"shop": {"url": receiver.url(), "max_in_flight": 12, "retry": LATE_RETRY}})
    await installation.command("sync")
    await connection.execute(INSERT, ("shop", 0, 60))
    assert (await run(installation))["ended"] == "idle"
    before = len(receiver.arrivals)
    await connection.execute("DELETE FROM outbox.replica")
    assert (await run(installation))["ended"] == "idle"
    # On a busy machine, the breaker's first delays may expire before the run exits, so there can be several probes.
    probes = receiver.arrivals[before:]
    assert probes
    assert all(later.started - earlier.ended >= 1.0 for earlier, later in pairwise(probes))
    receiver.responder = accept
    assert (await run(installation))["delivered"] == 60 - before - len(probes)


@pytest.mark.long
async def test_retry_after_delay_applies_across_runs_and_databases_until_the_resume_now_command(
    installation: Installation, receiver: Receiver, several: Several
) -> None:
    async def busy(arrival: Arrival) -> web.StreamResponse:
        return await (status(429, Retry_After="3600") if arrival.path == "/shop" else accept)(arrival)

    receiver.responder, dsns = busy, several("north", "south")
    destinations = {name: {"url": receiver.url(f"/{name}")} for name in ("shop", "other")}
    installation.configure(destinations, **database_settings(dsns))
    await installation.command("sync")
    await databases.run(dsns["south"], INSERT, "shop", 0, 1)
    assert (await run(installation))["held"] == ["shop"]
    # A starting replica deletes stale rows from outbox.replica. The row that stores the Retry-After must survive.
    await databases.run(dsns["south"], AGE_ROWS)
    await databases.run(dsns["south"], INSERT, "other", 0, 1)
    await databases.run(dsns["north"], INSERT, "shop", 0, 5)
    assert (await run(installation)).items() >= {"delivered": 1, "failed": 0, "held": ["shop"]}.items()
    assert await databases.run(dsns["south"], "SELECT count(*) FROM outbox.replica") == [(2,)]
    receiver.responder = accept
    await installation.command("resume", "shop", "--now")
    # `resume --now` may also resend the job that got the 429, so the number of deliveries is not asserted.
    assert (await run(installation))["held"] == []
    assert await databases.run(dsns["north"], "SELECT status FROM outbox.job") == [("done",)] * 5


@pytest.mark.long
async def test_failing_jobs_of_one_database_do_not_starve_another(
    installation: Installation, receiver: Receiver, several: Several
) -> None:
    async def refuse_north(arrival: Arrival) -> web.StreamResponse:
        return web.Response(status=500 if arrival.headers["Relay-Database"] == "north" else 204)

    receiver.responder, dsns = refuse_north, several("north", "south")
    shop = {"url": receiver.url(), "retry": LATE_RETRY}
    # With max_awake=1, north often gets the first probe.
    installation.configure({"shop": shop}, **database_settings(dsns, max_awake=1))
    await installation.command("sync")
    await databases.run(dsns["north"], "UPDATE outbox.destination SET failing_since = now(), failing_why = '500'")
    await databases.run(dsns["north"], INSERT, "shop", 0, 50)
    await databases.run(dsns["south"], INSERT, "shop", 0, 5)
    assert (await run(installation)).items() >= {"ended": "idle", "delivered": 5}.items()


async def test_run_exits_with_7_and_reports_an_unusable_database_but_serves_the_rest(
    installation: Installation, receiver: Receiver, several: Several, new_database: str
) -> None:
    dsns = several("north") | {"empty": new_database}
    installation.configure({"shop": {"url": receiver.url(), "topics": ["order.*"]}}, **database_settings(dsns))
    await installation.command("sync", "--database", "north")
    await databases.insert(dsns["north"], 3)
    summary = await run(installation, code=7)
    assert summary["delivered"] == 3
    assert [(each["database"], each["state"]) for each in summary["missed"]] == [("empty", "unusable")]


@pytest.mark.long
async def test_run_drains_more_listed_databases_than_max_awake(
    installation: Installation, receiver: Receiver, several: Several, control: ControlDatabase
) -> None:
    dsns = several(*(f"tenant{number}" for number in range(12)))
    for name, dsn in dsns.items():
        await control.add(name, dsn)
    shop = {"url": receiver.url(), "topics": ["order.*"], "rate_per_s": 20}
    installation.configure({"shop": shop}, **database_settings({}, control.section["listed"], max_awake=2))
    await installation.command("sync")
    for dsn in dsns.values():
        await databases.insert(dsn, 6, entities=2)
    assert (await run(installation)).items() >= {"ended": "idle", "delivered": 72, "missed": []}.items()


async def test_run_exits_with_3_at_the_time_limit_if_the_database_is_unreachable(installation: Installation) -> None:
    installation.configure({}, database={"dsn": f"postgresql://relay@127.0.0.1:{free_port()}/app"})
    done = await installation.command("run", "--until-idle", "--time-limit", "200ms")
    assert (done.code, done.output) == (3, "")


@pytest.mark.long
async def test_run_delivers_to_endpoints_and_keeps_their_retry_after_delays_for_the_next_run(
    installation: Installation, receiver: Receiver, several: Several
) -> None:
    async def busy(arrival: Arrival) -> web.StreamResponse:
        return await (status(429, Retry_After="3600") if arrival.path == "/busy" else accept)(arrival)

    receiver.responder, installation.dsn = busy, several("tenants")["tenants"]
    await enable(installation, {"probe_cap_s": 3_600})
    insert = "INSERT INTO outbox.job (topic, tenant, payload) SELECT 'order.paid', unnest(ARRAY['fine', 'busy']), '{}'"
    for tenant in ("fine", "busy"):
        await installation.succeed("endpoint", "add", tenant, receiver.url(f"/{tenant}"))
    for failed in (1, 0):
        await databases.run(installation.dsn, insert)
        assert (await run(installation)).items() >= {"ended": "idle", "delivered": 1, "failed": failed}.items()


@pytest.mark.parametrize("options", [("--json",), ("--time-limit", "5s"), ("--until-idle", "--time-limit", "0s")])
async def test_run_rejects_options_that_would_have_no_effect(
    installation: Installation, options: tuple[str, ...]
) -> None:
    done = await installation.command("run", *options)
    assert done.code == 2
    assert options[-2 if len(options) > 1 else 0] in done.error.splitlines()[-1]


@pytest.mark.long
@pytest.mark.parametrize("obstacle", ["retry", pytest.param("pause", marks=pytest.mark.long)])
async def test_run_does_not_wait_for_a_stalled_replay_and_a_later_run_finishes_it(
    installation: Installation, connection: Connection, receiver: Receiver, obstacle: str
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "retry": LATE_RETRY}})
    await installation.command("sync")
    await connection.execute(INSERT, ("shop", 1, 2))
    await connection.execute(
        "UPDATE outbox.job SET status = 'done', holds_lane = false, claims = 1, finished_at = now()"
    )
    receiver.responder = status(500)
    if obstacle == "pause":
        await installation.command("pause", "shop")
    await installation.succeed("replay", "--destination", "shop", "--since", "1h", "--yes")
    assert (await run(installation, "--time-limit", "45s")).items() >= {"ended": "idle", "delivered": 0}.items()

    receiver.responder = accept
    await installation.command("resume", "shop", "--now")
    await connection.execute("UPDATE outbox.job SET run_at = now()")
    assert (await run(installation, "--time-limit", "45s")).items() >= {"ended": "idle", "delivered": 2}.items()
    assert await rows(connection, "SELECT delivered FROM outbox.replay WHERE ended_at IS NOT NULL") == [(2,)]


@pytest.fixture
async def fail_writes(connection: Connection) -> AsyncIterator[Callable[[str, str], Awaitable[None]]]:
    """Yields a function that makes an UPDATE or DELETE of matching jobs fail with a disk-full error."""
    await connection.execute(
        "CREATE FUNCTION public.full_disk() RETURNS trigger LANGUAGE plpgsql"
        " AS $$ BEGIN RAISE disk_full USING MESSAGE = 'No space left on device'; END $$"
    )

    async def at(change: str, condition: str) -> None:
        await connection.execute(
            f"CREATE TRIGGER full_disk BEFORE {change} ON outbox.job"
            f" FOR EACH ROW WHEN ({condition}) EXECUTE FUNCTION public.full_disk()"
        )

    yield at
    await connection.execute("DROP FUNCTION public.full_disk CASCADE")


@pytest.mark.parametrize(
    ("loop", "change", "condition"),
    [
        ("claim", "UPDATE", "NEW.status = 'running'"),
        ("retain", "DELETE", "true"),
        pytest.param("settle", "UPDATE", "NEW.status = 'done'", marks=pytest.mark.long),
    ],
)
async def test_run_exits_with_3_if_a_loop_fails_on_a_full_disk(
    installation: Installation, connection: Connection, receiver: Receiver, fail_writes, loop, change, condition
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, log={"level": "error"})
    await connection.execute(INSERT, ("shop", 0, 1))
    await connection.execute(
        "UPDATE outbox.job SET status = 'done', holds_lane = false, finished_at = now() - interval '1 year'"
    )
    await connection.execute(INSERT, ("shop", 0, 1))
    await fail_writes(change, condition)
    for limit in ("2s", "8s"):
        done = await installation.command("run", "--until-idle", "--time-limit", limit)
        if f"the {loop} loop" in done.error:
            break
    assert done.code == 3
    assert f"the {loop} loop could not finish: No space left on device" in done.error


async def test_run_exits_with_3_until_a_broken_query_capture_works_again(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    await connection.execute("CREATE TABLE public.item (id int PRIMARY KEY, name text)")
    try:
        item = {"query": "SELECT id, name FROM public.item", "key": "id", "sources": {"item": "id"}}
        installation.configure({"shop": {"url": receiver.url(), "topics": ["item.*"]}}, captures={"item": item})
        await installation.command("sync")
        await connection.execute("ALTER TABLE public.item RENAME name TO title; INSERT INTO public.item VALUES (1)")
        await connection.execute("SELECT outbox.refresh_capture('item'), outbox.scan_capture('item')")
        # After an hour of failures, the next batch is not due during the run.
        await connection.execute(FAILING_FOR.format("1 h"))
        [missed] = (await run(installation, code=3))["missed"]
        assert "the query capture item is failing" in missed["why"]
        await connection.execute("ALTER TABLE public.item RENAME title TO name;" + FAILING_FOR.format("0"))
        assert (await run(installation))["delivered"] == 1
    finally:
        await connection.execute("DROP TABLE public.item CASCADE; SELECT outbox.stop_query_capture('item')")


async def finding_codes(installation: Installation) -> list[str]:
    return [each["code"] for each in json.loads((await installation.command("status", "--json")).output)["findings"]]


@pytest.mark.long
async def test_run_exits_with_3_if_a_table_lock_blocks_its_claim(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}})
    await installation.command("sync")
    await connection.execute(INSERT, ("shop", 0, 1))
    async with connection.transaction():
        await connection.execute("LOCK outbox.job IN EXCLUSIVE MODE")
        for limit in ("2s", "8s"):
            done = await installation.command("run", "--until-idle", "--time-limit", limit)
            if "the claim loop" in done.error:
                break
    assert (done.code, "the claim loop could not finish" in done.error) == (3, True), done.error


@pytest.mark.long
async def test_destination_is_reported_as_failing_only_after_it_fails_in_a_second_run(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    receiver.responder = status(503)
    shop = {"url": receiver.url(), "retry": {"base_s": 35, "cap_s": 35, **NO_EARLY_TRIES}}
    installation.configure({"shop": shop}, database={"visit_s": "1h"})
    await installation.command("sync")
    await connection.execute(INSERT, ("shop", 0, 1))
    await run(installation)
    assert await finding_codes(installation) == []
    await connection.execute(WAITED, ("50 min",))
    await connection.execute("UPDATE outbox.attempt SET failed_at = failed_at - interval '50 min'")
    await connection.execute("UPDATE outbox.destination SET failing_since = failing_since - interval '50 min'")
    assert await finding_codes(installation) == []
    await run(installation)
    assert await finding_codes(installation) == ["destination_failing"]


async def test_replica_and_visit_table_rows_with_future_timestamps_do_not_count_as_a_live_replica(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url()}}, database={"visit_s": "1m"})
    await installation.command("sync")
    await run(installation)
    await connection.execute("UPDATE outbox.visit SET seen_at = seen_at + interval '1 h'")
    await connection.execute(
        "INSERT INTO outbox.replica (name, version, started_at, joined_at, seen_at, destinations)"
        " VALUES ('killed', '1.6.0', now(), now(), now() + interval '1 h', '{shop}'),"
        "        ('ended run', '1.6.0', now(), NULL, now() + interval '1 h', '{}')"
    )
    assert await finding_codes(installation) == ["no_replica"]
    await connection.execute(INSERT, ("shop", 0, 1))
    await run(installation)
    assert await finding_codes(installation) == []
    assert await rows(connection, "SELECT name FROM outbox.replica WHERE version = '1.6.0'") == []


async def test_first_run_with_on_dead_skip_unblocks_a_blocked_entity(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    shop = {"url": receiver.url(), "permanent_statuses": [422]}
    installation.configure({"shop": shop})
    receiver.responder = status(422)
    await connection.execute(INSERT, ("shop", 1, 2))
    assert (await run(installation))["dead"] == 1
    receiver.responder = accept
    installation.configure({"shop": shop | {"on_dead": "skip"}})
    assert (await run(installation))["delivered"] == 1


async def test_jobs_are_overdue_during_a_run_only_if_older_than_the_run_interval(
    installation: Installation, connection: Connection, receiver: Receiver
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "rate_per_s": 0.001}}, database={"visit_s": "5m"})
    await installation.command("sync")
    await connection.execute(INSERT, ("shop", 0, 50))
    await connection.execute(WAITED, ("4 min",))
    await installation.spawn(arguments=("run", "--until-idle"))
    await until(connection, "SELECT count(*) = 1 FROM outbox.replica")
    assert await finding_codes(installation) == []
    await connection.execute(WAITED, ("7 min",))
    assert await finding_codes(installation) == ["jobs_overdue"]


@pytest.mark.long
@pytest.mark.parametrize("entities", [0, 1], ids=["unordered", "with a job behind it"])
async def test_redriven_job_is_overdue_only_one_run_interval_after_the_redrive(
    installation: Installation, connection: Connection, receiver: Receiver, entities: int
) -> None:
    installation.configure({"shop": {"url": receiver.url(), "permanent_statuses": [422]}}, database={"visit_s": "5m"})
    await installation.command("sync")
    receiver.responder = status(422)
    await connection.execute(INSERT, ("shop", entities, 2))
    await connection.execute(WAITED, ("1 day",))
    await run(installation)
    receiver.responder = accept
    await connection.execute(INSERT, ("shop", 0, 1))
    await run(installation)
    await installation.command("dead", "redrive", "--all", "--yes")
    assert await finding_codes(installation) == []
    await connection.execute("UPDATE outbox.redrive SET redriven_at = redriven_at - interval '7 min'")
    assert await finding_codes(installation) == ["jobs_overdue"]


@pytest.mark.long
@pytest.mark.parametrize("until_s", [0, 2**33], ids=["in the past", "before the clock was set back"])
async def test_destinations_on_different_run_schedules_count_as_served_until_runs_stop(
    installation: Installation, connection: Connection, receiver: Receiver, until_s: int
) -> None:
    hook = {"url": receiver.url(), "rate_per_s": 0.001}
    for name, every in (("hourly", "1h"), ("often", "1m")):
        installation.configure({name: hook}, database={"visit_s": every})
        await installation.command("sync")
        await run(installation)
    await connection.execute("UPDATE outbox.destination SET registered_at = now() - interval '1 d'")
    await connection.execute(INSERT, ("hourly", 0, 1))
    await connection.execute(WAITED, ("50 min",))
    assert await finding_codes(installation) == []

    await connection.execute(INSERT, ("often", 0, 50))
    await installation.spawn(arguments=("run", "--until-idle"))
    await until(connection, "SELECT count(*) = 1 FROM outbox.replica WHERE destinations = '{often}'")
    assert await finding_codes(installation) == []

    await connection.execute(
        "UPDATE outbox.visit SET findings = (SELECT jsonb_object_agg(key, value || jsonb_build_object('until', %s))"
        " FROM jsonb_each(findings))",
        [until_s],
    )
    assert await finding_codes(installation) == ["destination_unserved"]
