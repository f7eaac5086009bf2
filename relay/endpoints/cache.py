"""A bounded LRU cache of the endpoints that a replica has loaded. An entry is dropped if its row's version changes."""

import functools
import logging
import math
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple, cast

from relay.config.endpoints.keyring import Keyring
from relay.endpoints.destination import to_destination
from relay.endpoints.pins import CachePins
from relay.endpoints.validation import validate_filter
from relay.errors import InvalidFieldError, UnreadableCredentialsError
from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination, EndpointContext
from relay.model.discard import Discard
from relay.model.endpoints import FORBIDDEN_VERSION, EndpointPolicy, StoredEndpoint
from relay.model.served import ServedDestinations
from relay.telemetry import event

# Idle endpoints are evicted when the cache exceeds this size, or when they have been idle for this long.
_MAX_IDLE_ENDPOINTS = 2_048
_IDLE_TTL_S = 60.0
# Bounds the cost of `trim`, since thousands of endpoints may be busy. One call skips at most this many busy endpoints,
# and the next call continues after them.
_MAX_SKIPPED_PER_TRIM = 200
# Unusable endpoints are logged at most once per this interval, since one missing encryption key can affect thousands.
_LOG_INTERVAL_S = 60.0
# How long `unusable_reason` keeps reporting a failure to load an endpoint. If the problem persists, the poller runs
# into it again within this time.
_UNUSABLE_TTL_S = 60.0

_parse_stored_filter = functools.lru_cache(maxsize=256)(functools.partial(validate_filter, stored=True))


class ScreenedJobs(NamedTuple):
    """The claimed jobs that may be sent, and for each rejected job, the outcome that requeues or discards it."""

    jobs: list[Job]
    rejected: list[Settlement]


def _is_current(context: EndpointContext, version: int | None, now_epoch_s: float) -> bool:
    return context.version == version and now_epoch_s < context.secret_expiry_epoch_s


class EndpointCache:
    """Caches loaded endpoints, and mirrors them in `served`, the set of destinations that the engine delivers to.

    In addition to idle endpoints, the cache holds at most `max_busy` endpoints for which `is_busy` is true. Two kinds
    of endpoints are never evicted to make room: those still waiting for their first claim (`is_new`), and those that
    `relay.endpoints.pins` has pinned to prevent starvation. A pin ends when `has_served_all_ranges` is true.
    """

    def __init__(
        self,
        served: ServedDestinations,
        policy: EndpointPolicy,
        keyring: Keyring,
        *,
        is_busy: Callable[[str], bool],
        is_new: Callable[[str], bool],
        has_served_all_ranges: Callable[[str], bool],
        max_busy: int,
        epoch_s: Callable[[], float],
    ) -> None:
        self._served = served
        self._policy = policy
        self._keyring = keyring
        self._is_busy = is_busy
        self._is_new = is_new
        self.pins = CachePins(lambda name: name in self._used_s and is_busy(name) and not has_served_all_ranges(name))
        self._max_busy = max_busy
        self._epoch_s = epoch_s
        # When each endpoint last had work, in LRU order (oldest first).
        self._used_s: OrderedDict[str, float] = OrderedDict()
        self._probing: set[str] = set()
        #: The failing endpoints that are still sent new jobs, in addition to test requests. Their rows can change
        #: without a version increment, so the poller reloads them periodically.
        self.sifting: set[str] = set()
        self._logged_s = -math.inf
        self._last_unusable = -math.inf, ""
        #: The number of times since startup that an endpoint with due jobs could not be used.
        self.unusable_count = 0

    def __contains__(self, name: str) -> bool:
        return name in self._used_s

    def __len__(self) -> int:
        return len(self._used_s)

    @property
    def active_probes(self) -> int:
        """The number of failing endpoints whose probe (a test request) is queued or in flight on this replica."""
        return sum(map(self._is_busy, self._probing))

    @property
    def unusable_reason(self) -> str | None:
        """The most recent reason why an endpoint with due jobs could not be used, or None if there is no recent one."""
        at_s, reason = self._last_unusable
        return reason if time.monotonic() - at_s < _UNUSABLE_TTL_S else None

    def add(self, endpoints: Iterable[StoredEndpoint]) -> list[str]:
        """Adds or updates these endpoints. Returns their names, except for those with unusable settings."""
        now_s, now_epoch_s, usable = time.monotonic(), self._epoch_s(), []
        for endpoint in endpoints:
            try:
                usable.append(self._destination(endpoint, now_epoch_s))
            except (UnreadableCredentialsError, InvalidFieldError) as error:
                self._report_unusable(endpoint.name, error, now_s)
                continue
            self._touch(endpoint.name, now_s)
            (self._probing.add if endpoint.probing else self._probing.discard)(endpoint.name)
            (self.sifting.add if endpoint.sifts else self.sifting.discard)(endpoint.name)
        self._served.update(usable, removed=())
        return [endpoint.name for endpoint in usable]

    def screen(self, jobs: Iterable[Job]) -> ScreenedJobs:
        """Checks each claimed job against its cached endpoint, and evicts endpoints whose cached version is outdated.

        Jobs of an evicted endpoint are released, and the poller finds them again like any other due job. Jobs that do
        not belong to the endpoint's tenant are discarded.
        """
        now_s, now_epoch_s = time.monotonic(), self._epoch_s()
        screened, outdated = ScreenedJobs([], []), set[str]()
        for job in jobs:
            context = self._endpoint_context(job.destination)
            if job.endpoint_version == FORBIDDEN_VERSION or (context is not None and context.tenant != job.tenant):
                discard = Discard(job.id, job.destination, job.entity_key, "forbidden")
                screened.rejected.append(Settlement(job, "discarded", counts_as_attempt=False, discard=discard))
            elif context is None or not _is_current(context, job.endpoint_version, now_epoch_s):
                outdated.add(job.destination)
                screened.rejected.append(Settlement(job, "pending", counts_as_attempt=False, keeps_run_at=True))
            else:
                self._touch(job.destination, now_s)
                screened.jobs.append(job)
        self.drop(list(outdated))
        return screened

    def confirm(self, destination: Destination, version: int | None) -> bool:
        """Whether a copy of an endpoint is current, given its row's `version`. Evicts the copy if it is outdated."""
        context = cast("EndpointContext", destination.endpoint_context)
        if _is_current(context, version, self._epoch_s()):
            return True
        if self._endpoint_context(destination.name) == context:
            self.drop([destination.name])
        return False

    def end_probing(self, name: str) -> None:
        """Marks a failing endpoint as healthy, so that its requests count toward `max_attempts` again."""
        self.sifting.discard(name)
        if name in self._probing and (context := self._endpoint_context(name)) is not None:
            self._probing.remove(name)
            healthy = replace(context, failures=0, probing=False, has_probe=False, sifts=False)
            self._served.update([replace(self._served[name], endpoint_context=healthy)], removed=())

    def drop(self, names: Sequence[str]) -> None:
        """Removes these endpoints from the cache. Their waiting jobs are released, and their open requests finish."""
        if cached := [name for name in names if self._used_s.pop(name, None) is not None]:
            self._probing.difference_update(cached)
            self.sifting.difference_update(cached)
            self._served.update((), removed=cached)

    def drop_idle(self, names: Iterable[str]) -> None:
        """Evicts the given endpoints if they are idle."""
        self.drop([name for name in names if not self._is_busy(name)])

    def trim(self) -> None:
        """Evicts idle endpoints in LRU order. If too many endpoints are busy, also evicts the oldest busy ones."""
        now_s, surplus = time.monotonic(), len(self._used_s) - _MAX_IDLE_ENDPOINTS
        dropped, busy = list[str](), list[str]()
        for name, used_s in self._used_s.items():
            if len(busy) >= _MAX_SKIPPED_PER_TRIM or (len(dropped) >= surplus and now_s - used_s < _IDLE_TTL_S):
                break
            stays = self._is_busy if len(dropped) >= surplus - self._max_busy else self._must_stay
            (busy if stays(name) else dropped).append(name)
        for name in busy:
            self._touch(name, now_s)
        self.drop(dropped)

    def _must_stay(self, name: str) -> bool:
        return self._is_new(name) or self.pins.is_pinned(name)

    def _destination(self, endpoint: StoredEndpoint, now_epoch_s: float) -> Destination:
        credentials = self._keyring.open(endpoint.name, endpoint.tenant, endpoint.key_id, endpoint.sealed)
        if credentials.url.startswith("http:") and not self._policy.insecure_http:
            raise InvalidFieldError("url", "plain http is no longer allowed; see endpoints.insecure_http")
        payload_filter = None if endpoint.filter is None else _parse_stored_filter(endpoint.filter)
        return to_destination(endpoint, credentials, payload_filter, self._policy, now_epoch_s)

    def _endpoint_context(self, name: str) -> EndpointContext | None:
        return self._served[name].endpoint_context if name in self._used_s else None

    def _touch(self, name: str, now_s: float) -> None:
        self._used_s[name] = now_s
        self._used_s.move_to_end(name)

    def _report_unusable(self, name: str, error: Exception, now_s: float) -> None:
        self.unusable_count += 1
        self._last_unusable = now_s, f"{name}: {error}"
        if now_s - self._logged_s >= _LOG_INTERVAL_S:
            self._logged_s = now_s
            advice = (
                "the endpoint's jobs wait without using attempts; run `relay check` to look for missing encryption keys"
            )
            event(logging.ERROR, "endpoint_unusable", destination=name, why=str(error), advice=advice)
