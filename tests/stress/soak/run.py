"""One day from its first phase to its verdict."""

import asyncio
import math
import statistics
import time
import traceback
from collections.abc import Awaitable, Sequence

from tests.stress.soak import gauges, promises, signs
from tests.stress.soak.acts import Acts
from tests.stress.soak.day import Period, Phase
from tests.stress.soak.promises import Job, Verdict
from tests.stress.soak.site import Site
from tests.stress.soak.timeline import Timeline
from tests.stress.soak.watch import Watch
from tests.support.databases import run
from tests.support.percentile import p99

# An act may take so much longer than its phase before it counts as hanging.
_OVERTIME_S = 600
# The first third of the evening shows no trend: retention and vacuum still remove what the day has left.
_WARM_UP = 1 / 3
# In a shorter evening, a vacuum more or less would look like a trend.
_TRENDS_FROM_S = 600


class Run:
    """`faults` has a sentence for all that did not hold, and `figures` what was counted."""

    def __init__(self, site: Site, timeline: Timeline, faults: list[str], figures: dict[str, object]) -> None:
        self._site, self._timeline, self._faults, self._figures = site, timeline, faults, figures
        self._acts, self._watch = Acts(site, timeline), Watch(site, timeline)
        self._periods: list[Period] = []

    async def live(self, phases: Sequence[Phase]) -> None:
        """Goes through the phases, and then stops the application and the replicas."""
        site = self._site
        if site.prometheus:
            rules = len(await site.prometheus.rules())
            assert rules, "Prometheus has loaded no rule"
            self._timeline.say(f"Prometheus has loaded {rules} rules, and scrapes every replica")
        async with site.application.running(), asyncio.TaskGroup() as group:
            watching = group.create_task(self._watch.run())
            for phase in phases:
                await self._live(phase)
            watching.cancel()
        self._timeline.say("the application has stopped", "=")
        await self._attempt("the end", self._acts.catch_up(), _OVERTIME_S)
        # A replica sends its last spans when it stops.
        while site.replicas.serving:
            await self._attempt("the end", site.replicas.stop_oldest(), _OVERTIME_S)
        self._watch.take_spans()

    async def _live(self, phase: Phase) -> None:
        began_s = self._periods[-1].ended_s if self._periods else time.time()
        self._timeline.say(f"{phase.name}: {phase.happens}", "=")
        self._site.application.set_load(phase.load)
        if phase.act:
            await self._attempt(phase.name, getattr(self._acts, phase.act)(phase), phase.seconds + _OVERTIME_S)
        await asyncio.sleep(began_s + phase.seconds - time.time())
        self._periods.append(Period(phase, began_s, time.time()))
        if self._watch.readings:
            self._timeline.say(str(self._watch.readings[-1][1]))

    async def _attempt(self, name: str, act: Awaitable[None], within_s: float) -> None:
        try:
            await asyncio.wait_for(act, within_s)
        except Exception as error:  # noqa: BLE001 - the rest of a long day can still show something
            self._timeline.say(traceback.format_exc(), "!")
            self._faults.append(f"{name}: {error!r}")

    async def judge(self) -> None:
        """Judges the day that `live` has gone through."""
        self._judge_signs()
        await self._judge_promises()
        self._judge_gauges()
        warnings, faults = self._site.replicas.complaints()
        self._timeline.write(f"warnings: {', '.join(f'{name} {n}' for name, n in warnings.most_common()) or 'none'}")
        self._faults += [f"the replicas logged {name} {times} times" for name, times in faults.items()]

    def _judge_signs(self) -> None:
        alerts = self._site.prometheus is not None
        self._faults += signs.judge(self._periods, self._watch.looks, alerts=alerts)
        demanded = [sign for each in self._periods for sign in signs.demanded(each, alerts=alerts)]
        others = [sign for each in self._periods for sign in each.phase.must if sign not in demanded]
        self._timeline.write(f"\ndemanded: {', '.join(demanded) or 'no sign'}")
        if others:
            self._timeline.write(f"not demanded in this form of the day: {', '.join(others)}")
        self._figures["signs"] = sorted({sign for each in self._watch.looks for sign in each.signs})

    async def _judge_promises(self) -> None:
        jobs = [Job(*row) for row in await run(self._site.dsn, "SELECT * FROM shop.ledger ORDER BY job_id")]
        requests = self._site.receivers.requests()
        verdict = promises.judge(jobs, requests, self._watch.spans, self._periods)
        self._faults += verdict.faults + ([] if verdict.traced else ["no delivery was followed in its trace"])
        self._figures |= {
            "jobs": len(jobs), "requests": len(requests), "restarts": self._site.replicas.restarts,
            "redriven": self._acts.redriven, "duplicates": verdict.duplicates, "slow": verdict.slow,
            "traced": verdict.traced, **{name: len(some) for name, some in verdict.broken.items()},
        }  # fmt: skip
        self._tell_waits(verdict)

    def _tell_waits(self, verdict: Verdict) -> None:
        self._timeline.write(f"{'inserted in':12}{'jobs':>8}{'accepted after, p50':>21}{'p99':>10}{'most':>10}")
        for each in self._periods:
            waits_s = [s for job, s in verdict.waits_s.items() if each.began_s <= job.inserted_s < each.ended_s]
            if waits_s:
                times = f"{statistics.median(waits_s):19.2f} s{p99(waits_s):8.2f} s{max(waits_s):8.2f} s"
                self._timeline.write(f"{each.phase.name:12}{len(waits_s):8}{times}")

    def _judge_gauges(self) -> None:
        readings, last = self._watch.readings, self._periods[-1]
        self._faults += gauges.excesses([each for _, each in readings])
        lasted_s = last.ended_s - last.began_s
        from_s = last.began_s + _WARM_UP * lasted_s if last.phase.name == "evening" else math.inf
        steady = [each for each in readings if each[0] >= from_s]
        for trend in gauges.trends(steady) if len(steady) > 1 else ():
            self._timeline.write(str(trend))
            self._figures[trend.name] = {"mean": round(trend.mean, 1), "per_hour": round(trend.per_hour, 1)}
            if lasted_s >= _TRENDS_FROM_S and not trend.flat:
                self._faults.append(f"{trend.name} grows: {trend}")
        if from_s == math.inf or lasted_s < _TRENDS_FROM_S:
            self._timeline.write(f"growth is not judged: that needs an evening of {_TRENDS_FROM_S // 60} minutes")
        elif len(steady) <= 1:
            self._faults.append("the gauges were not read in the evening")
