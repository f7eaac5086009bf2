"""Collaborators for testing one engine stage without the rest of a replica."""

import math
import random
import time
from dataclasses import replace
from types import SimpleNamespace

from relay.engine.deliver.attempt import Deliverer
from relay.engine.deliver.recheck import AttemptGuard
from relay.engine.vacuum.watermarks import list_unfinished_since
from relay.model.delivery import NO_RECENT_RESULTS
from relay.model.destination import Destination
from tests.support.engine.stage import job


class StandaloneHost:
    """A fake engine `Host` for a replica without LISTEN. It uses the results of `sampler`, if one is given."""

    def __init__(self, database=None, sampler=None):
        self._database = database
        self._sampler = sampler

    async def list_unfinished(self, older_than_s):
        if self._sampler is None:
            return None
        return await list_unfinished_since(self._database, self._sampler.watermark, older_than_s=older_than_s)

    def rules_out_stranded(self):
        return self._sampler is not None and self._sampler.shared_count.rules_out_stranded()

    def heartbeat_state(self):
        return {}

    def on_rejoined(self):
        pass

    def on_read_only(self):
        pass


class SweepRecorder:
    """Replaces the engine in tests of `Sweeper`, and records the woken destinations and the reclaimed job ids."""

    def __init__(self):
        self.woken = []
        self.reclaimed = []

    def prefix_templates(self):
        return []

    def wake(self, name):
        self.woken.append(name)

    def on_reclaimed(self, jobs):
        self.reclaimed += [job.id for job in jobs]


def expiring(expires_s):
    """Returns the guard of a request whose job expires at this monotonic time."""
    return AttemptGuard(replace(job(1), expires_s=expires_s), Destination("shop", "http://127.0.0.1/"), None)


def new_deliverer(
    send,
    traces=None,
    *,
    remaining_s=lambda _job: math.inf,
    counters=None,
    recent=NO_RECENT_RESULTS,
    loader=None,
    rechecker=None,
):
    """Returns a `Deliverer` that uses the system clock and schedules no early tries. By default, leases never end."""
    return Deliverer(
        send,
        random.Random(1),
        traces,
        clock=SimpleNamespace(epoch_s=time.time, has_jumped=lambda: False),
        leases=SimpleNamespace(remaining_s=remaining_s),
        history=SimpleNamespace(known=set(counters.by_destination if counters else ())),
        retries=SimpleNamespace(
            recent_results=lambda _job: recent, schedule_early_try=lambda settlement, _: settlement
        ),
        loader=loader,
        rechecker=rechecker,
        counters=counters,
    )
