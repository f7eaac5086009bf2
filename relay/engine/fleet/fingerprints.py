"""Fingerprints are hashes of the destinations' URLs and secrets, which each replica publishes in outbox.replica.

They show whether the replicas have the same configuration, without revealing it.
"""

import asyncio
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from relay.database.row import Row
from relay.database.statements import Parameters
from relay.model.destination import Destination
from relay.model.fleet import Disagreement, Fingerprint
from relay.rules.diagnosis.fingerprints import (
    ROLLOUT_S,
    FingerprintInput,
    combined_fingerprint,
    compute_fingerprints,
    find_disagreement,
    fingerprint_input,
)

#: The statement whose rows `disagreements` reads.
FINGERPRINTS_STATEMENT: tuple[str, Parameters] = ("fingerprints", {"for_s": ROLLOUT_S})
# The next heartbeat waits for `update`. So after this time, `update` leaves the remaining destinations to its next
# call.
_BUDGET_S = 0.5
# A hash takes 16 MiB, and each database has its own salt. So all databases share one thread.
_THREAD = ThreadPoolExecutor(1, "fingerprints")


class Fingerprints:
    """This replica's fingerprints, which a thread computes because they are slow.

    Replicas with the same configuration need only `combined`. The fingerprint of a single destination costs a hash for
    each URL and secret. So it is computed only while another replica has that destination and a different `combined`.
    """

    def __init__(self) -> None:
        #: The fingerprint of all destinations. It stays until a new one is ready, so that no comparison starts over.
        self.combined: str | None = None
        #: The fingerprints of single destinations, by name. A change replaces the whole value.
        self.by_destination: Mapping[str, Mapping[str, object]] = {}
        self._targets: Mapping[str, FingerprintInput] = {}
        self._salt = ""
        self._outdated = True

    def configure(self, destinations: Sequence[Destination]) -> None:
        """Forgets the fingerprints of the destinations whose URL or secrets have changed."""
        before, self._targets = self._targets, {each.name: fingerprint_input(each) for each in destinations}
        self._outdated |= before != self._targets
        self._keep({name for name in self.by_destination if self._targets.get(name) == before[name]})

    def set_salt(self, salt: str) -> None:
        """Forgets the fingerprints that were computed with another salt."""
        if salt != self._salt:
            self.combined, self.by_destination, self._salt, self._outdated = None, {}, salt, True

    async def update(self, to_compare: Collection[str], now_epoch_s: float, *, alone: bool) -> None:
        """Computes what is missing for the destinations `to_compare`, and forgets the others' fingerprints."""
        until_s, loop = time.monotonic() + _BUDGET_S, asyncio.get_running_loop()
        self._keep(set(to_compare))
        # Once `combined` is published, it must follow the configuration even while no other replica compares it.
        if self._outdated and not (alone and self.combined is None):
            targets = self._targets
            self.combined = await loop.run_in_executor(_THREAD, combined_fingerprint, targets, self._salt)
            # `configure` may be called during each wait.
            self._outdated = targets != self._targets
        for name in to_compare:
            if name in self.by_destination or (compared := self._targets.get(name)) is None:
                continue
            found = await loop.run_in_executor(_THREAD, compute_fingerprints, name, compared, self._salt)
            if compared == self._targets.get(name):
                self.by_destination = {**self.by_destination, name: {**found, "since": now_epoch_s}}
            if time.monotonic() > until_s:
                break

    def _keep(self, names: set[str]) -> None:
        if self.by_destination.keys() - names:
            self.by_destination = {name: each for name, each in self.by_destination.items() if name in names}


def find_disagreements(rows: Iterable[Row]) -> dict[str, Disagreement]:
    """Returns the destinations about which live replicas have disagreed for longer than a rollout takes.

    `rows` are the result of the statement FINGERPRINTS.
    """
    found = {
        name: find_disagreement(
            [Fingerprint(replica, url, frozenset(keys), age_s) for replica, url, keys, age_s in each]
        )
        for name, each in rows
    }
    return {name: each for name, each in found.items() if each is not None}
