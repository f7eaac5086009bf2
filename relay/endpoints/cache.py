"""The endpoints that a replica has loaded: a bounded number, and each only as long as its row has not changed."""

import functools
import logging
import math
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import NamedTuple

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

# Endpoints without work are dropped beyond this number, or after this time.
_MOST_KEPT = 2_048
_KEPT_S = 60.0
# Thousands of endpoints may be busy. One call of `trim` skips at most this many, and the next call continues after
# them.
_BUSY_IN_A_TRIM = 200
# Thousands of endpoints may lack the same key, so the log names only one of them in this time.
_LOGGED_EVERY_S = 60.0
# The poller comes back to an endpoint with due jobs within this time, so an older failure to load one is no longer
# reported.
_UNUSABLE_S = 60.0

_filter = functools.lru_cache(maxsize=256)(functools.partial(validate_filter, stored=True))


class ScreenedJobs(NamedTuple):
    """The claimed jobs that may be sent, and the settlements of the others."""

    jobs: list[Job]
    rejected: list[Settlement]


class EndpointCache:
    """Keeps the loaded endpoints in `served`.

    Beside those without work, it holds at most `max_busy` endpoints for which `is_busy` is true, those for which
    `is_new` is true because they still wait for their first turn, and the pinned ones until `has_served_all_ranges` is true.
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
        self._most_busy = max_busy
        self._epoch_s = epoch_s
        # When each endpoint last had work, the earliest first.
        self._used_s: OrderedDict[str, float] = OrderedDict()
        self._probing: set[str] = set()
        #: The failing endpoints that sift: they get first attempts between their probes. Their rows change without a
        #: new version.
        self.sifting: set[str] = set()
        self._logged_s = -math.inf
        self._last_unusable = -math.inf, ""
        #: How often an endpoint had due jobs and could not be used, since the start.
        self.unusable_count = 0

    def __contains__(self, name: str) -> bool:
        return name in self._used_s

    def __len__(self) -> int:
        return len(self._used_s)

    @property
    def active_probes(self) -> int:
        """How many endpoints wait for their probe here, or for its answer."""
        return sum(map(self._is_busy, self._probing))

    @property
    def unusable_reason(self) -> str | None:
        """Why an endpoint with due jobs could not be used lately."""
        at_s, why = self._last_unusable
        return why if time.monotonic() - at_s < _UNUSABLE_S else None

    def add(self, endpoints: Iterable[StoredEndpoint]) -> list[str]:
        """Serves these endpoints, or their new versions. Returns the names of those that can be used."""
        now_s, now_epoch_s, usable = time.monotonic(), self._epoch_s(), []
        for each in endpoints:
            try:
                usable.append(self._destination(each, now_epoch_s))
            except (UnreadableCredentialsError, InvalidFieldError) as error:
                self._report(each.name, error, now_s)
                continue
            self._use(each.name, now_s)
            (self._probing.add if each.probing else self._probing.discard)(each.name)
            (self.sifting.add if each.sifts else self.sifting.discard)(each.name)
        self._served.update(usable, removed=())
        return [each.name for each in usable]

    def screen(self, jobs: Iterable[Job]) -> ScreenedJobs:
        """Compares each job with its endpoint as it is cached, and drops an endpoint that has changed.

        The jobs of a changed endpoint are released, and the poller then finds them again like any due job.
        """
        now_s, now_epoch_s = time.monotonic(), self._epoch_s()
        screened, outdated = ScreenedJobs([], []), set[str]()
        for job in jobs:
            tenancy = self._tenancy(job.destination)
            if job.endpoint_version == FORBIDDEN_VERSION or (tenancy is not None and tenancy.tenant != job.tenant):
                discard = Discard(job.id, job.destination, job.entity_key, "forbidden")
                screened.rejected.append(Settlement(job, "discarded", counts_as_attempt=False, discard=discard))
            elif (
                tenancy is None
                or tenancy.version != job.endpoint_version
                or tenancy.secret_expiry_epoch_s <= now_epoch_s
            ):
                outdated.add(job.destination)
                screened.rejected.append(Settlement(job, "pending", counts_as_attempt=False, keeps_run_at=True))
            else:
                self._use(job.destination, now_s)
                screened.jobs.append(job)
        self.drop(list(outdated))
        return screened

    def end_probing(self, name: str) -> None:
        """Charges the attempts of an endpoint again, since it has answered."""
        self.sifting.discard(name)
        if name in self._probing and (tenancy := self._tenancy(name)) is not None:
            self._probing.remove(name)
            answering = replace(tenancy, failures=0, probing=False, has_probe=False, sifts=False)
            self._served.update([replace(self._served[name], endpoint_context=answering)], removed=())

    def drop(self, names: Sequence[str]) -> None:
        """Removes these endpoints from the cache. Their waiting jobs are released, and their open requests finish."""
        if cached := [name for name in names if self._used_s.pop(name, None) is not None]:
            self._probing.difference_update(cached)
            self.sifting.difference_update(cached)
            self._served.update((), removed=cached)

    def drop_idle(self, names: Iterable[str]) -> None:
        """Drops those of these endpoints that have no work."""
        self.drop([name for name in names if not self._is_busy(name)])

    def trim(self) -> None:
        """Drops endpoints without work, the oldest first. If too many are busy, the oldest of these make room too."""
        now_s, surplus = time.monotonic(), len(self._used_s) - _MOST_KEPT
        dropped, busy = list[str](), list[str]()
        for name, used_s in self._used_s.items():
            if len(busy) >= _BUSY_IN_A_TRIM or (len(dropped) >= surplus and now_s - used_s < _KEPT_S):
                break
            stays = self._is_busy if len(dropped) >= surplus - self._most_busy else self._must_stay
            (busy if stays(name) else dropped).append(name)
        for name in busy:
            self._use(name, now_s)
        self.drop(dropped)

    def _must_stay(self, name: str) -> bool:
        return self._is_new(name) or self.pins.is_pinned(name)

    def _destination(self, endpoint: StoredEndpoint, now_epoch_s: float) -> Destination:
        credentials = self._keyring.open(endpoint.name, endpoint.tenant, endpoint.key_id, endpoint.sealed)
        if credentials.url.startswith("http:") and not self._policy.insecure_http:
            raise InvalidFieldError("url", "plain http is no longer allowed; see endpoints.insecure_http")
        payload_filter = None if endpoint.filter is None else _filter(endpoint.filter)
        return to_destination(endpoint, credentials, payload_filter, self._policy, now_epoch_s)

    def _tenancy(self, name: str) -> EndpointContext | None:
        return self._served[name].endpoint_context if name in self._used_s else None

    def _use(self, name: str, now_s: float) -> None:
        self._used_s[name] = now_s
        self._used_s.move_to_end(name)

    def _report(self, name: str, error: Exception, now_s: float) -> None:
        self.unusable_count += 1
        self._last_unusable = now_s, f"{name}: {error}"
        if now_s - self._logged_s >= _LOGGED_EVERY_S:
            self._logged_s = now_s
            advice = (
                "the endpoint's jobs wait without using attempts; run `relay check` to look for missing encryption keys"
            )
            event(logging.ERROR, "endpoint_unusable", destination=name, why=str(error), advice=advice)
