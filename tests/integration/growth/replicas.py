"""Growth test cases that run a replica. Each gives the loops work, and ends once the expected statements have run."""

import contextlib
import json
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

import psycopg

from tests.integration.growth import forked
from tests.integration.growth.cases import Case, GrowthLimit
from tests.integration.growth.incident import MIN_PART_SIZE
from tests.integration.growth.meter import Execution
from tests.integration.growth.outbox import Outbox, run_command
from tests.integration.growth.statements import MEASURED
from tests.support.forkserver import WRAPPER_VARIABLE
from tests.support.receiver import accept, status
from tests.support.waiting import WAIT_TIMEOUT_S, eventually_sync

LOOPS_NOT_AWAITED = {
    "reload": "It reads files.",
    "databases": "It reads the list of databases, and no job.",
    "registry": "It reads jobs only for a database that has missed a sync; rare_statements.py has that statement.",
    "poll_recent": "It needs a crowd of destinations; rare_statements.py has its statement.",
    "flag": "It reads jobs only while producers are busy; rare_statements.py has that statement.",
    "unpark": "It needs replicas with different topics; rare_statements.py has its statement.",
    "load": "It needs payloads that do not fit in memory; rare_statements.py has its statement.",
    "recheck": "It needs a job that waits for a second, and its statement reads no job table.",
    "renew": "It needs a request that lasts for a third of a lease; rare_statements.py has its statements.",
}
#: Long-running commands, which are started as separate processes in the replica cases.
COMMANDS = ["run", "tail --destination search", "tail --entity one", "run --until-idle --time-limit 1m"]
_RUN, _TAIL, _TAIL_OF_ENTITY, _UNTIL_IDLE = COMMANDS

_INSERT = "INSERT INTO outbox.job (destination, entity_key, topic, payload) VALUES (%s, %s, %s, '{}')"
# Inserts the rows that a crashed replica, a bulk load, an erasure, a job with `expires_at` and a timer leave behind.
_LEFTOVERS = """
INSERT INTO outbox.job (destination, topic, payload, expires_at) VALUES ('billing', 'order.paid', '{}', now());
SELECT outbox.schedule('order.paid', 'now', now(), '{}', destination => 'search');
BEGIN;
SET LOCAL session_replication_role = replica;
INSERT INTO outbox.job (destination, topic, payload, status, attempts, claims, locked_by, locked_until, created_at)
VALUES ('search', 'order.paid', '{}', 'running', 1, 1, 'gone', now() - interval '1 min', now() - interval '1 h');
INSERT INTO outbox.job (tenant, destination, topic, payload, status, holds_lane, finished_at)
VALUES ('gone', 'search', 'order.paid', '{}', 'done', false, now());
COMMIT;
ALTER TABLE outbox.job DISABLE TRIGGER USER;
INSERT INTO outbox.job (topic, payload) VALUES ('order.paid', '{}');
ALTER TABLE outbox.job ENABLE TRIGGER USER;
INSERT INTO outbox.erasure VALUES ('gone', now(), '{}');
"""
# The delivery of one retry shows the replica that the receiver has recovered.
_RETRY_ONE = """
UPDATE outbox.job SET run_at = now() - interval '1 day' WHERE destination = 'billing' AND entity_key = 'retry-0000001'
"""
_SALES = "CREATE TABLE public.sale AS SELECT 1 AS id; ALTER TABLE public.sale ADD PRIMARY KEY (id)"
_LOW_CONCURRENCY = {"max_in_flight": 4}


class _ReplicaMonitor:
    """Starts relay processes and collects their statement executions from a shared file."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox
        self._file = Path(outbox.installation.environment["RELAY_CONFIG"]).with_name("executions")
        self._file.touch()
        self._read = 0
        self.executions: list[Execution] = []
        arguments = {"file": str(self._file), "n": outbox.smaller, "statements": list(MEASURED)}
        outbox.installation.environment |= {
            WRAPPER_VARIABLE: f"{forked.__name__}:recorded",
            forked.ARGUMENTS: json.dumps({**arguments, "relations": outbox.relations}),
        }

    def start(self, line: str = _RUN) -> None:
        self._outbox.loop.call(self._outbox.installation.spawn, "one", line.split())

    def counts(self) -> Counter[str]:
        """Reads newly logged executions, and returns how many times each statement has run."""
        with self._file.open("rb") as lines:
            lines.seek(self._read)
            text = lines.read()
        self._read += (end := text.rfind(b"\n") + 1)
        self.executions += [Execution(*json.loads(line)) for line in text[:end].splitlines()]
        return Counter(each.statement for each in self.executions)

    def wait_for(self, names: str, *, times: int = 1) -> None:
        """Waits until each statement in the space-separated `names` has run at least `times` times."""

        def missing() -> list[str]:
            counts = self.counts()
            return [name for name in names.split() if counts[name] < times]

        # Some statements run only after a scan of the whole backlog, which is larger at full length.
        within_s = WAIT_TIMEOUT_S * self._outbox.smaller / MIN_PART_SIZE
        try:
            eventually_sync(lambda: not missing(), within_s=within_s, every_s=0.1)
        except TimeoutError:
            raise AssertionError(f"{missing()} did not run; {self._outbox.installation.log_tails()}") from None

    def first(self, names: str, *, times: int = 1) -> list[Execution]:
        """Waits for the first `times` executions of each statement in `names`, and returns only those executions.

        Use this for a run that changes many jobs. Until the next vacuum, its dead index entries make later executions
        more expensive, in proportion to the changes so far. tests/integration/engine/test_dead_entries.py limits that
        cost.
        """
        self.wait_for(names, times=times)
        return [each for name in names.split() for each in [e for e in self.executions if e.statement == name][:times]]


@contextlib.contextmanager
def _replica(
    outbox: Outbox, destinations: Mapping = {}, *, down: str = "", **groups: Mapping
) -> Iterator[_ReplicaMonitor]:
    """Configures a replica and yields its monitor. Kills all started processes on exit.

    Requests to the space-separated receiver paths in `down` fail with 503.
    """

    async def respond(arrival):
        if arrival.headers.get("Relay-Topic") == "order.refused":
            return await status(422)(arrival)
        return await (status(503) if arrival.path[1:] in down.split() else accept)(arrival)

    groups["retention"] = {"sweep_s": 0.1, "batch": outbox.smaller // 2, **groups.get("retention", {})}
    groups["endpoints"] = {**_LOW_CONCURRENCY, **groups.get("endpoints", {})}
    outbox.configure(destinations, defaults={**_LOW_CONCURRENCY, "permanent_statuses": [422]}, **groups)
    run_command(outbox.installation, "sync")
    outbox.installation.heartbeat_s = 0.3
    outbox.receiver.responder, watched = respond, _ReplicaMonitor(outbox)
    try:
        yield watched
    finally:
        outbox.loop.call(outbox.installation.kill_all)
        outbox.receiver.responder = accept
        outbox.receiver.arrivals.clear()
    watched.counts()
    assert outbox.installation.logged("loop_crashed") == []


def _insert(outbox: Outbox, destination: str, entity: str | None, topic: str = "order.paid", *, jobs: int = 1) -> None:
    with outbox.connection.transaction():
        for _ in range(jobs):
            outbox.connection.execute(_INSERT, [destination, entity, topic])


def _in_the_outage(outbox: Outbox) -> list[Execution]:
    search = {"latest_only": ["order.shipped"], "max_in_flight_total": 4}
    with _replica(outbox, {"search": search}, down="billing down") as replica:
        outbox.connection.execute(_LEFTOVERS)
        _insert(outbox, "search", "chain", jobs=3)
        _insert(outbox, "search", "latest", "order.shipped", jobs=3)
        _insert(outbox, "search", None, "order.refused")
        replica.start()
        replica.start(_TAIL)
        replica.start(_TAIL_OF_ENTITY)
        replica.wait_for("reclaim check_expiry route_skipped route_failed timer_fire dead_events look_ahead total_left")
        replica.wait_for("heartbeat tail status endpoint_poll", times=2)
        replica.wait_for(
            "settle_discarded first_due expired_leases endpoint_load endpoint_counts tenant_jobs_anonymize"
        )
        replica.wait_for("backlog_count blocked_events health_read endpoint_scan endpoint_old_jobs")
    return replica.executions


def _in_the_recovery(outbox: Outbox) -> list[Execution]:
    with psycopg.connect(outbox.installation.dsn) as connection:
        connection.execute(_RETRY_ONE)
    with _replica(outbox, {"billing": {"rate_per_s": 100}}) as replica:
        replica.start()
        return replica.first("claim settle_done settle_lanes", times=10) + replica.first("expedite_retries")


def _under_a_snapshot(outbox: Outbox) -> list[Execution]:
    with _replica(outbox, down="billing down") as replica, psycopg.connect(outbox.installation.dsn) as holder:
        holder.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        holder.execute("SELECT pg_current_xact_id()")
        replica.start()
        replica.wait_for("unfinished_ids unfinished")
        _insert(outbox, "search", "chain", jobs=3)
        replica.wait_for("unfinished", times=3)
    return replica.executions


def _with_rules(outbox: Outbox) -> list[Execution]:
    billing = {"max_age_s": 3_600, "latest_only": ["order.shipped"], "on_dead": "skip"}
    with _replica(outbox, {"billing": billing}, down="billing down") as replica:
        run_command(outbox.installation, "pause billing")
        replica.start()
        return replica.first("scan_lanes scan_unordered discard_waiting blocking_dead skip_dead_holders")


def _with_retention(outbox: Outbox) -> list[Execution]:
    groups = {
        "retention": {"done_s": 12 * 3_600, "dead_s": 3_600, "attempt_s": 3_600},
        "endpoints": {"discard_after_s": 3_600},
    }
    with _replica(outbox, {"billing": {"retention": {"done_s": 3_600}}}, down="billing down", **groups) as replica:
        replica.start()
        return replica.first("prune_jobs prune_destination_jobs old_dead prune_dead prune_attempts endpoint_old_jobs")


def _with_a_replay(outbox: Outbox) -> list[Execution]:
    with _replica(outbox, down="billing down") as replica:
        for line in ("pause billing", "pause search", "replay --destination search --since 1d --yes"):
            run_command(outbox.installation, line)
        replica.start()
        found = replica.first("replay_next replay_scan replay_due resend_plan resend_start replay_close")
        run_command(outbox.installation, "replay stop {replay}".format_map(outbox.names))
        return found + replica.first("resend_stop resend_restore")


def _with_a_deleted_endpoint(outbox: Outbox) -> list[Execution]:
    with _replica(outbox, down="billing down") as replica:
        run_command(outbox.installation, "endpoint delete {down}".format_map(outbox.names))
        replica.start()
        return replica.first("endpoint_waiting")


def _with_a_query_capture(outbox: Outbox) -> list[Execution]:
    outbox.connection.execute(_SALES)
    sales = {"query": "SELECT id FROM public.sale", "key": "id", "sources": {"public.sale": "id"}}
    billing = {"topics": ["order.*", "sales.*"]}
    with _replica(outbox, {"billing": billing}, down="billing down", captures={"sales": sales}) as replica:
        replica.start()
        return replica.first("capture_poll capture_batch")


def _until_idle(outbox: Outbox) -> list[Execution]:
    with _replica(outbox, down="billing down") as replica:
        run_command(outbox.installation, "endpoint pause {down}".format_map(outbox.names))
        replica.start(_UNTIL_IDLE)
        # Ignore other statements, such as the sampler's, because timing decides which have run. Other cases cover them.
        return replica.first("visit visit_work visit_breakers")


_SCRIPTS = {
    "in the outage": _in_the_outage,
    "in the recovery": _in_the_recovery,
    "under a held snapshot": _under_a_snapshot,
    "with rules that discard": _with_rules,
    "with retention": _with_retention,
    "with a replay": _with_a_replay,
    "with a deleted endpoint": _with_a_deleted_endpoint,
    "with a query capture": _with_a_query_capture,
    "until idle": _until_idle,
}
CASES = [Case("replica", "", GrowthLimit.LOOPS, story, script=script) for story, script in _SCRIPTS.items()]
