"""Runs all phases of the soak test and checks the results."""

import asyncio
import statistics
import time
import traceback
from collections.abc import Awaitable, Callable, Sequence

from tests.stress.soak import gauges, guarantees, symptoms
from tests.stress.soak.actions import PhaseActions
from tests.stress.soak.guarantees import GuaranteeResult, Job
from tests.stress.soak.monitor import Monitor
from tests.stress.soak.phases import Phase, PhaseRun
from tests.stress.soak.production import Production
from tests.stress.soak.timeline import Timeline
from tests.support.databases import run
from tests.support.percentile import p99

# A phase's action counts as hung if it runs this much longer than the phase.
_OVERTIME_S = 600
# Trends ignore the first third of the evening phase, while retention and vacuum are still cleaning up earlier phases.
_WARM_UP = 1 / 3
# Minimum length of the evening phase for checking trends. In a shorter phase, a single vacuum would look like a trend.
_TRENDS_FROM_S = 600


class Run:
    """One soak run. `faults` collects a message per failed check, and `report` receives the statistics."""

    def __init__(self, production: Production, timeline: Timeline, report: Callable[[object], None]) -> None:
        self.faults: list[str] = []
        self._production, self._timeline, self._report = production, timeline, report
        self._acts, self._watch = PhaseActions(production, timeline), Monitor(production, timeline)
        self._periods: list[PhaseRun] = []

    async def live(self, phases: Sequence[Phase]) -> None:
        """Runs the phases, and then stops the application and the replicas."""
        production = self._production
        if production.prometheus:
            rules = len(await production.prometheus.rules())
            assert rules, "Prometheus has loaded no rule"
            self._timeline.say(f"Prometheus has loaded {rules} rules, and scrapes every replica")
        async with production.application.running(), asyncio.TaskGroup() as group:
            watching = group.create_task(self._watch.run())
            for phase in phases:
                await self._live(phase)
            watching.cancel()
        self._timeline.say("the application has stopped", "=")
        await self._attempt("the end", self._acts.catch_up(), _OVERTIME_S)
        # A replica sends its last spans when it stops.
        while production.replicas.serving:
            await self._attempt("the end", production.replicas.stop_oldest(), _OVERTIME_S)
        self._watch.take_spans()

    async def _live(self, phase: Phase) -> None:
        began_s = self._periods[-1].ended_s if self._periods else time.time()
        self._timeline.say(f"{phase.name}: {phase.happens}", "=")
        self._production.application.set_load(phase.load)
        if phase.act:
            await self._attempt(phase.name, getattr(self._acts, phase.act)(phase), phase.seconds + _OVERTIME_S)
        await asyncio.sleep(began_s + phase.seconds - time.time())
        self._periods.append(PhaseRun(phase, began_s, time.time()))
        if self._watch.readings:
            self._timeline.say(str(self._watch.readings[-1][1]))

    async def _attempt(self, name: str, act: Awaitable[None], within_s: float) -> None:
        try:
            await asyncio.wait_for(act, within_s)
        except Exception as error:  # noqa: BLE001 - the remaining phases of a long run are still useful
            self._timeline.say(traceback.format_exc(), "!")
            self.faults.append(f"{name}: {error!r}")

    async def judge(self) -> None:
        """Checks the symptoms, guarantees, gauges and logs after `live` has finished."""
        self._check_symptoms()
        await self._check_guarantees()
        self._check_gauges()
        warnings, faults = self._production.replicas.complaints()
        self._report(f"warnings: {', '.join(f'{name} {n}' for name, n in warnings.most_common()) or 'none'}")
        self.faults += [f"the replicas logged {name} {times} times" for name, times in faults.items()]

    def _check_symptoms(self) -> None:
        alerts = self._production.prometheus is not None
        self.faults += symptoms.check(self._periods, self._watch.observations, alerts=alerts)
        demanded = [sign for each in self._periods for sign in symptoms.required_symptoms(each, alerts=alerts)]
        others = [sign for each in self._periods for sign in each.phase.must if sign not in demanded]
        self._report(f"demanded: {', '.join(demanded) or 'no sign'}")
        if others:
            self._report(f"not demanded in this form of the day: {', '.join(others)}")
        self._report(f"shown: {', '.join(sorted({sign for each in self._watch.observations for sign in each.signs}))}")

    async def _check_guarantees(self) -> None:
        jobs = [Job(*row) for row in await run(self._production.dsn, "SELECT * FROM shop.ledger ORDER BY job_id")]
        requests = self._production.receivers.requests()
        result = guarantees.check(jobs, requests, self._watch.spans, self._periods)
        self.faults += result.faults + ([] if result.traced else ["no delivery was followed in its trace"])
        figures = {
            "jobs": len(jobs), "requests": len(requests), "restarts": self._production.replicas.restarts,
            "redriven": self._acts.redriven, "duplicates": result.duplicates, "slow": result.slow,
            "traced": result.traced, **{name: len(some) for name, some in result.broken.items()},
        }  # fmt: skip
        self._report(", ".join(f"{name} {value}" for name, value in figures.items()))
        self._report_waits(result)

    def _report_waits(self, result: GuaranteeResult) -> None:
        self._report(f"{'inserted in':12}{'jobs':>8}{'accepted after, p50':>21}{'p99':>10}{'most':>10}")
        for each in self._periods:
            waits_s = [s for job, s in result.waits_s.items() if each.began_s <= job.inserted_s < each.ended_s]
            if waits_s:
                times = f"{statistics.median(waits_s):19.2f} s{p99(waits_s):8.2f} s{max(waits_s):8.2f} s"
                self._report(f"{each.phase.name:12}{len(waits_s):8}{times}")

    def _check_gauges(self) -> None:
        readings, evening = self._watch.readings, self._periods[-1]
        self.faults += gauges.check_limits([each for _, each in readings])
        lasted_s = evening.ended_s - evening.began_s
        from_s = evening.began_s + _WARM_UP * lasted_s
        steady = [each for each in readings if each[0] >= from_s]
        for trend in gauges.trends(steady) if len(steady) > 1 else ():
            self._report(trend)
            if lasted_s >= _TRENDS_FROM_S and not trend.flat:
                self.faults.append(f"{trend.name} grows: {trend}")
        if lasted_s < _TRENDS_FROM_S:
            self._report(f"growth is not judged: that needs an evening of {_TRENDS_FROM_S // 60} minutes")
        elif len(steady) <= 1:
            self.faults.append("the gauges were not read in the evening")
