"""The object that a test gets: it receives the test's deliveries, and explains those that are missing."""

import base64
import contextlib
import os
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from email.message import Message
from typing import TypeVar
from urllib.parse import SplitResult, urlsplit

import pytest
from psycopg import errors

from relay.errors import RelayError
from relay.local.listen import Behavior, Listener, error_response
from relay.local.received import VALID, Received, parse_int_header
from relay.local.sandbox import Sandbox
from relay.model.captures import ERROR_DESTINATION
from relay.model.delivery import Response
from relay.rules.matching.discard import describe_discard
from relay.rules.requests.method_and_path import append_path
from relay.rules.requests.signing import secret_bytes
from relay.testing.database import Destinations, Job, JobStore, Timer
from relay.testing.deliveries import Deliveries
from relay.testing.endpoints import TENANT_PATH_PREFIX, Endpoints, build_endpoints_section, tenant_path
from relay.testing.replica import Replica
from relay.text.times import format_time

POLL_S = 0.02
# A poll keeps the receiver waiting, so the pause after it is at least so many times as long as the poll.
_PAUSE_FACTOR = 4

_LOCKED = (
    "an open transaction locks the outbox: check whether the test or a fixture truncates a table without committing"
)
_FINISHED = {"done", "discarded"}

_Result = TypeVar("_Result")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Planned(Behavior):
    """A test receiver's behaviour that refuses the next requests with `statuses`, one status each.

    A job that the test does not own always gets 204, and uses up no status.
    """

    owns: Callable[[int | None, str | None], bool]
    statuses: deque[int] = field(default_factory=deque)

    def respond(self, method: str, path: str, headers: Message, body: bytes, signature: str) -> Response:
        """Returns the answer to a request."""
        if not self.owns(parse_int_header(headers.get("Relay-Sequence")), headers.get("Idempotency-Key")):
            return Response(204, {}, b"")
        if self.statuses:
            return error_response(self.statuses.popleft(), "planned by fail_next")
        # An endpoint that the application has added has a secret of its own.
        return Behavior.respond(
            self, method, path, headers, body, VALID if path.startswith(TENANT_PATH_PREFIX) else signature
        )

    def forward_path(self, url: SplitResult, path: str) -> str:
        """`url` stands for the destination's URL, which ends with its name. So the path of `requests` follows it."""
        target = Behavior.forward_path(self, url, path)
        if not url.path or path.startswith(TENANT_PATH_PREFIX):
            return target
        path, mark, query = path.partition("?")
        _, slash, rest = path.removeprefix("/").partition("/")
        return append_path(target, slash + rest + mark + query)


class Outbox:
    """The relay and its receiver, as a test sees them. Every method waits up to `timeout_s` seconds.

    The relay delivers only between `begin` and `end`, so that it takes no job of another test process.
    """

    def __init__(self, dsn: str, sandbox: Sandbox, destinations: Destinations, endpoints: Endpoints = ()) -> None:
        self.timeout_s = 10.0
        #: The signing secret, for a receiver under test.
        self.secret = "whsec_" + base64.b64encode(os.urandom(32)).decode()
        self._keys = (secret_bytes(self.secret),)
        self._dsn = dsn
        self._destinations = destinations
        self._endpoints = build_endpoints_section(endpoints)
        # Its lock also guards `_jobs`, which the receiver's threads use.
        self._arrived = threading.Condition()
        self._jobs: JobStore | None = None
        self._deliveries = Deliveries()
        # By topic, the discarded jobs that were read and that `discarded` has not returned; and the ids of all read.
        self._discarded: defaultdict[str, deque[Job]] = defaultdict(deque)
        self._seen: set[int] = set()
        self._next_poll_s = 0.0
        self._planned: deque[int] = deque()
        self._listener = Listener(0, Behavior(), self._record)
        try:
            self._replica = Replica(sandbox, dsn, self.secret, self._listener.url, destinations, self._endpoints)
        except BaseException:
            self._listener.server_close()
            raise
        threading.Thread(target=self._listener.run, daemon=True).start()

    def delivered(self, topic: str) -> Received:
        """Waits for the next delivery with this topic that a destination has answered 2xx, and returns it.

        With `success_when`, the response body must pass that check too.
        """

        def take_done() -> Received | None:
            return self._deliveries.take_done(topic, {job.id for job in self._current().read() if job.status == "done"})

        with self._arrived:
            # The built-in receiver returns 204, which is never checked.
            if self._listener.behavior.forward and _checks_responses(self._destinations):
                found = self._wait(polled=take_done)
            else:
                found = self._wait(arrived=lambda: self._deliveries.take(topic))
            if found is not None:
                return found
            others = ", ".join(self._deliveries.remaining_topics()) or "nothing"
            pytest.fail(
                f"no {topic} within {self.timeout_s:.15g} s; delivered: {others}; {self._state()}", pytrace=False
            )

    def discarded(self, topic: str) -> Job:
        """Waits for the next job with this topic that a rule has discarded, and returns it."""
        unreported = self._discarded[topic]

        def find() -> Job | None:
            if not unreported:
                unreported.extend(job for job in self._current().read(discarded=topic) if job.id not in self._seen)
                self._seen.update(job.id for job in unreported)
            return unreported.popleft() if unreported else None

        with self._arrived:
            if (found := self._wait(polled=find)) is None:
                pytest.fail(f"no {topic} was discarded within {self.timeout_s:.15g} s; {self._state()}", pytrace=False)
            return found

    def timers(self, topic: str | None = None) -> list[Timer]:
        """Returns the committed timers that have not fired, the next first; with `topic`, those of that topic."""
        with self._arrived:
            return _patiently(lambda: self._current().timers(topic))

    def fire(self, topic: str, name: str | None = None, *, tenant: str | None = None) -> int:
        """Fires the timers of this topic now, or only those with this name or tenant. Returns their number."""
        with self._arrived:
            if fired := _patiently(lambda: self._current().fire(topic, name, tenant)):
                return fired
            wanted = _timer_name(topic, name, tenant)
            pytest.fail(f"no timer {wanted} is scheduled; {self._state()}", pytrace=False)

    def endpoint_url(self, tenant: str) -> str:
        """Returns the URL for a tenant's endpoint that the application under test adds itself."""
        self._need_endpoints()
        return self._listener.url + tenant_path(tenant)

    def add_endpoint(self, tenant: str, topics: Sequence[str] = ("*",)) -> str:
        """Adds an endpoint that is signed with `secret`, until the end of the test. Returns its name."""
        # At one path, the copies for two endpoints of a tenant would count as duplicates.
        url = f"{self.endpoint_url(tenant)}/{os.urandom(4).hex()}"
        with self._arrived:
            try:
                return _patiently(lambda: self._current().add_endpoint(tenant, url, topics, self.secret))
            except errors.CheckViolation as error:
                raise pytest.fail.Exception(str(error.diag.message_primary), pytrace=False) from None

    def received_by(self, tenant: str) -> list[Received]:
        """Waits until no job of this test waits for an endpoint of the tenant. Returns what they have answered 2xx."""
        self._need_endpoints()
        with self._arrived:
            if not self._wait_until_finished(tenant):
                pytest.fail(
                    f"jobs for {tenant} are still waiting after {self.timeout_s:.15g} s; {self._state()}", pytrace=False
                )
            return self._deliveries.for_tenant(tenant)

    def fail_next(self, status: int = 500, *, times: int = 1) -> None:
        """Answers the next requests with this status."""
        self._planned.extend([status] * times)

    def forward_to(self, url: str, *, duplicate: bool = False) -> None:
        """Lets a receiver under test answer from now on. With `duplicate` it gets each request twice."""
        self._listener.behavior = _Planned(
            self._keys, forward=urlsplit(url), duplicate=float(duplicate), owns=self._owns, statuses=self._planned
        )

    def nothing_waits(self) -> None:
        """Waits until every due timer has fired, and every job of this test is delivered or discarded."""
        with self._arrived:
            if not self._wait_until_finished(None):
                pytest.fail(
                    f"some jobs are still undelivered after {self.timeout_s:.15g} s; {self._state()}", pytrace=False
                )

    def begin(self) -> None:
        """Forgets the deliveries and jobs of earlier tests, and starts to deliver. Raises RelayError."""
        with contextlib.ExitStack() as cleanup:
            jobs = cleanup.enter_context(contextlib.closing(JobStore(self._dsn, self._destinations, self._endpoints)))
            try:
                _patiently(jobs.begin)
            except errors.UndefinedTable:
                self._replica.migrate()
                _patiently(jobs.begin)
            self._planned.clear()
            self._deliveries = Deliveries()
            self._discarded.clear()
            self._seen.clear()
            self._next_poll_s = 0.0
            self._listener.reset()
            self._listener.behavior = _Planned(self._keys, owns=self._owns, statuses=self._planned)
            self._jobs = jobs
            cleanup.pop_all()
        self._replica.serve(self._destinations)

    def end(self) -> None:
        """Stops delivering, and deletes the jobs that the test left unfinished. Raises RelayError."""
        with self._arrived:
            jobs, self._jobs = self._jobs, None
        if jobs is not None:
            with contextlib.closing(jobs):
                self._replica.serve({})
                _patiently(jobs.delete_undelivered)

    def close(self) -> None:
        """Stops the receiver."""
        self._listener.shutdown()
        self._listener.server_close()

    def _current(self) -> JobStore:
        if self._jobs is None:
            raise RelayError("the test that requested this outbox has ended; request the fixture `outbox` again")
        return self._jobs

    def _need_endpoints(self) -> None:
        if not self._endpoints:
            pytest.fail("define a session fixture outbox_endpoints that returns the customers' topics", pytrace=False)

    def _wait_until_finished(self, tenant: str | None) -> bool:
        from_id = 0

        def finished() -> bool:
            nonlocal from_id
            if self._current().fire_due():
                return False
            if tenant is not None:
                self._current().repair()  # an unrouted job may be one for the tenant's endpoints
            unfinished = self._current().find_unfinished(from_id, tenant)
            from_id = unfinished or 0
            return unfinished is None

        return bool(self._wait(polled=finished))

    def _wait(
        self,
        *,
        arrived: Callable[[], _Result | None] = lambda: None,
        polled: Callable[[], _Result | None] | None = None,
    ) -> _Result | None:
        """Returns the first true result of either function, or None after `timeout_s`.

        `arrived` is called after each request. `polled` reads the database, so no request makes it run sooner.
        """
        give_up_s = time.monotonic() + self.timeout_s
        # A test may call `delivered` for each of many jobs. Without `polled`, a poll only repairs the registry and
        # fires timers, so it need not run at the start of each call.
        poll_s = self._next_poll_s if polled is None else 0.0
        while not (found := arrived()):
            began_s = time.monotonic()
            if began_s >= min(poll_s, give_up_s):
                took_s = 0.0
                with contextlib.suppress(errors.LockNotAvailable):
                    if polled is not None and (found := polled()):
                        break
                    self._current().repair()
                    self._current().fire_due()
                    took_s = time.monotonic() - began_s
                if began_s >= give_up_s:
                    return None
                poll_s = self._next_poll_s = time.monotonic() + max(POLL_S, _PAUSE_FACTOR * took_s)
            self._arrived.wait(min(poll_s, give_up_s) - time.monotonic())
        return found

    def _owns(self, job_id: int | None, key: str | None) -> bool:
        while True:
            with self._arrived, contextlib.suppress(errors.LockNotAvailable):
                return self._jobs is not None and self._jobs.owns(job_id, key)
            time.sleep(POLL_S)

    def _record(self, received: Received) -> str:
        if not received.duplicate and self._owns(received.sequence, received.key):
            with self._arrived:
                self._deliveries.add(received)
                self._arrived.notify_all()
        elif received.duplicate and _checks_responses(self._destinations):
            with self._arrived:
                self._deliveries.add_retry(received)
        # pytest shows it if the test fails.
        return received.as_text()

    def _state(self) -> str:
        """Returns a description of this test's timers and unsent jobs, or of why there are none."""
        try:
            jobs, timers = self._current().read(), self._current().timers()
        except errors.LockNotAvailable:
            return _LOCKED
        if not (jobs or timers):
            return (
                "no job was committed: check whether the test or a fixture rolls back the transaction or deletes the "
                "job"
            )
        unsent = (job for job in jobs if job.status not in _FINISHED or job.discard_reason)
        return "; ".join([*map(_described, unsent), *map(_described_timer, timers)]) or "no jobs are waiting"


def _described(job: Job) -> str:
    if job.destination is None:
        endpoints = "" if job.tenant is None else f", and no endpoint of {job.tenant} receives it"
        return f"job {job.id} ({job.topic}) is {job.status}: no topic in outbox_destinations matches{endpoints}"
    why = f": {job.detail}" if job.detail else ""
    if job.destination == ERROR_DESTINATION:
        why = ": the captured row has no usable key or tenant, or cannot be sent with shape 'row'"
    if job.discard_reason:
        why = f" as {describe_discard(job.discard_reason, job.superseded_by)}"
    return f"job {job.id} ({job.topic}) for {job.destination} is {job.status}{why}"


def _described_timer(timer: Timer) -> str:
    state = (
        f"is set aside: {timer.error}"
        if timer.error
        else f"is scheduled for {format_time(timer.run_at)} (call outbox.fire to fire it now)"
    )
    return f"timer {_timer_name(timer.topic, timer.name, timer.tenant)} {state}"


def _timer_name(topic: str, name: str | None, tenant: str | None) -> str:
    return topic + ("" if name is None else f" {name!r}") + ("" if tenant is None else f" of {tenant}")


def _patiently(step: Callable[[], _Result]) -> _Result:
    """Tries for ten seconds to get the locks that `step` needs."""
    for _ in range(10):
        with contextlib.suppress(errors.LockNotAvailable):
            return step()
    raise RelayError(_LOCKED)


def _checks_responses(settings: object) -> bool:
    """Whether `success_when` is set at any level of these settings."""
    return isinstance(settings, Mapping) and (
        "success_when" in settings or any(map(_checks_responses, settings.values()))
    )
