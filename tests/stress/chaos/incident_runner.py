"""Starts the incidents of a chaos run, keeps them active, and then repairs them as their findings recommend."""

import asyncio
import contextlib
import math
import random
import signal
import time
from collections.abc import Callable

from tests.stress.chaos import outages
from tests.stress.chaos.databases import AppDatabase
from tests.stress.chaos.experiment import RECONNECT_S, Experiment
from tests.stress.chaos.incidents import INCIDENTS, STEADY, Incident
from tests.stress.chaos.liveness import Exemption
from tests.stress.chaos.oracle import RunResult
from tests.support.waiting import eventually

# After the random faults, incidents stay active long enough for jobs to exceed their delay bound, up to this maximum.
_LONGEST_S = 35.0
# Timeout for conditions that should be met much sooner.
_PATIENCE_S = 60.0
# If commands send no wake requests, the next wake request is delayed until replica heartbeats have gone stale.
_SLEPT_THROUGH_S = 16.0
_TRIES = 4
# After an outage of up to ten minutes, delivery resumes automatically within `_RESUMES_S`. The delayed jobs follow
# within `_FOLLOWS_S` of the first delivery.
_RESUMES_S, _FOLLOWS_S = 90.0, 60.0
_RUNNING = b"SELECT count(*) FROM outbox.job WHERE status = 'running' AND destination = ANY (%s)"
# Finds recent replica activity in a database. A replica that left maintenance to another replica returns after 15 s. A
# connected replica writes heartbeats instead of visits.
_LATELY_SEEN = b"""
SELECT FROM outbox.visit WHERE seen_at > now() - interval '17 s'
 UNION ALL
SELECT FROM outbox.replica WHERE seen_at > now() - interval '17 s' AND destinations <> '{}'
"""
_DEAD = b"SELECT DISTINCT destination FROM outbox.job WHERE status = 'dead'"
# Destinations that have delivered nothing since a failed attempt of a job that later expired.
_FAILED_LAST = b"""
SELECT DISTINCT j.destination
  FROM outbox.job j
  JOIN outbox.attempt a ON a.job_id = j.id
 WHERE j.discard_reason = 'expired'
   AND NOT EXISTS (SELECT FROM outbox.job d
                    WHERE d.destination = j.destination AND d.status = 'done' AND d.finished_at > a.failed_at)
"""


class IncidentRunner:
    """Runs the plan's incidents.

    During the random faults, exemptions cover most delays. Afterward only the incidents remain, and they exempt few
    jobs, so the delay checks become strict.
    """

    def __init__(self, experiment: Experiment) -> None:
        self._experiment = experiment
        self._journal = experiment.journal
        self._incidents = experiment.plan.broken
        self._rng = random.Random(f"{experiment.plan.seed}-incidents")
        self._excuses: dict[str, list[Exemption]] = {each.name: [] for each in self._incidents}

    async def begin(self, seconds: float) -> None:
        """Breaks each incident's destination, either before its first job or within the first half of `seconds`."""
        times = {each.name: self._rng.choice((0.0, self._rng.uniform(0.0, seconds / 2))) for each in self._incidents}
        await asyncio.gather(*(self._break(each, times[each.name]) for each in self._incidents if each.has_jobs))

    async def _break(self, incident: Incident, in_s: float) -> None:
        experiment, name = self._experiment, incident.name
        await asyncio.sleep(0.0 if name == "unrouted" else in_s)
        if name == "paused":
            members = [each for each in experiment.members[:3] if not each.left]
            for each in members:
                self._excuse(name, Exemption(time.monotonic(), database=each.name, destination=name))
            await asyncio.gather(*(experiment.operators.pause(each, name) for each in members))
            return
        # The first database never leaves the list.
        database = experiment.members[0].name if incident.one_database else None
        self._excuse(name, Exemption(time.monotonic(), database=database, destination=name))
        if incident.status is not None:
            experiment.responder.broken[name] = (incident, database)

    def _excuse(self, incident: str, excuse: Exemption) -> None:
        excuse.incident = incident
        self._excuses[incident].append(excuse)
        self._journal.excuses.append(excuse)

    async def stand(self, result: RunResult) -> None:
        """Keeps all incidents active for one delay bound, and then records the findings.

        The incidents that involve no jobs (`silent` and `misconfigured`) are only active during this step.
        """
        experiment = self._experiment
        refuser, began_s = experiment.fleet.names[0], time.monotonic()
        if "misconfigured" in self._excuses:
            experiment.fleet.write(refuser, retention={"sweep_s": "never"})
        if "silent" in self._excuses:
            async with experiment.outage(experiment.servers[1]):
                for each in experiment.served(experiment.servers[1]):
                    self._excuse("silent", Exemption(began_s, database=each.name))
                try:
                    outages.signal_all(experiment.servers[1].postgres, signal.SIGSTOP)
                    await self._wait_and_inspect()
                finally:
                    outages.signal_all(experiment.servers[1].postgres, signal.SIGCONT)
            # After such a long outage, a replica retries a sleeping database only once a minute unless it is woken.
            for excuse in self._excuses["silent"]:
                excuse.ended_s = time.monotonic() + RECONNECT_S
            for each in experiment.served(experiment.servers[1]):
                each.wake()
        else:
            await self._wait_and_inspect()
        if "misconfigured" in self._excuses:
            self._check_refusal(result)
            experiment.fleet.write(refuser)
            self._journal.refusals.append((refuser, began_s, time.monotonic() + experiment.plan.reload_s))

    async def _wait_and_inspect(self) -> None:
        seconds = min(_LONGEST_S, RECONNECT_S + max(each.canaries.bound_s for each in self._experiment.members))
        if "bad_topic" in self._excuses:
            seconds = _LONGEST_S  # otherwise the repair would deliver a starved job within its longer bound
        await self._until(lambda: False, seconds)
        self._journal.inspections.append(await self._experiment.operators.inspect())

    def _check_refusal(self, result: RunResult) -> None:
        found = {code for each in self._journal.inspections[-1].findings.values() for code, _ in each}
        if not found.issuperset(INCIDENTS["misconfigured"].codes):
            result.unexplained += 1
            result.faults.append(f"a replica has refused its file, and the findings are only {sorted(found)}")

    async def repair(self, result: RunResult) -> None:
        """Repairs the receivers, runs the remedies, and waits for the jobs. The application must have stopped."""
        experiment = self._experiment
        experiment.responder.broken.clear()
        repaired_s = time.monotonic()
        # Requests that reached the broken receiver must settle first, or their retries would be scheduled after the
        # remedy command.
        with contextlib.suppress(TimeoutError):
            await eventually(self._is_settled, within_s=3 * _PATIENCE_S, every_s=0.3)
        # Probes, syncs and replays wake databases, which would hide other remedies that fail to wake them.
        await self._recover([each for each in self._incidents if each.is_outage], repaired_s)
        if experiment.plan.wakes:
            await self._fall_asleep()
        aided = [each for each in self._incidents if each.has_jobs and each.name != "unrouted" and not each.is_outage]
        await self._remedies(aided, result)
        await experiment.operators.replay(self._rng.choice(experiment.served()), STEADY)
        await self._all_arrived()
        if "unrouted" in self._excuses:
            experiment.fleet.routed = True
            experiment.fleet.reload()
            # A replica learns of the new destination from its file.
            await self._remedies([INCIDENTS["unrouted"]], result, after_s=experiment.plan.reload_s)

    async def _recover(self, incidents: list[Incident], repaired_s: float) -> None:
        """Waits for early tries to deliver the delayed jobs after an outage.

        If no timer triggers early tries, each database gets one new job, whose delivery shows that the receiver
        recovered.
        """
        experiment = self._experiment
        for each in incidents:
            ended_s = repaired_s + _RESUMES_S
            if experiment.plan.sleeps or not each.has_timed_tries:
                for member in self._affected(each):
                    await member.canaries.send(each.name)
                ended_s = time.monotonic() + _RESUMES_S + _FOLLOWS_S
            for excuse in self._excuses[each.name]:
                excuse.ended_s = ended_s
        await self._all_arrived(_RESUMES_S + _FOLLOWS_S + _PATIENCE_S)

    def _affected(self, incident: Incident) -> list[AppDatabase]:
        names = {each.database for each in self._journal.expected if each.destination == incident.name}
        return [each for each in self._experiment.served() if each.name in names]

    async def _fall_asleep(self) -> None:
        """Waits until the first database is asleep, because a visit would detect a remedy without a wake request."""

        async def sleeps() -> bool:
            return not await self._experiment.members[0].rows(_LATELY_SEEN)

        with contextlib.suppress(TimeoutError):
            await eventually(sleeps, within_s=_PATIENCE_S, every_s=1.0)

    async def _remedies(self, incidents: list[Incident], result: RunResult, after_s: float = 0.0) -> None:
        """Runs the remedy commands and waits for the jobs. Their delay bounds apply from `after_s` seconds later."""
        experiment = self._experiment
        for each in incidents:
            await self._remedy(each, result)
        if experiment.plan.wakes and not experiment.plan.commands_wake:
            await asyncio.sleep(_SLEPT_THROUGH_S)
            for member in experiment.served():
                member.wake()
        for each in incidents:
            for excuse in self._excuses[each.name]:
                excuse.ended_s = time.monotonic() + after_s
                excuse.command = " && relay ".join(map(" ".join, each.remedy)).format(name=each.name)
        await self._all_arrived()

    async def _all_arrived(self, seconds: float = _PATIENCE_S) -> None:
        """Waits until all expected jobs with a finite delay bound have arrived."""
        arrivals = self._experiment.responder.arrivals
        await self._until(lambda: all(each.bound_s == math.inf for each in self._journal.unmet(arrivals)), seconds)

    async def _is_settled(self) -> bool:
        names = [each.name for each in self._incidents]
        return all([(await each.rows(_RUNNING, names)) == [(0,)] for each in self._experiment.served()])

    async def _remedy(self, incident: Incident, result: RunResult) -> None:
        experiment = self._experiment
        for pause in self._journal.pauses:
            if pause.destination == incident.name:
                pause.ended_s = min(pause.ended_s, time.monotonic())
        for words in incident.remedy:
            arguments = [word.format(name=incident.name) for word in words]
            # `resume` and `sync` apply to all databases in one invocation.
            for member in [None] if words[0] in {"resume", "sync"} else self._affected(incident):
                # A command skips jobs that a replica is claiming at that moment, and asks the operator to run it again.
                for _ in range(_TRIES):
                    if await experiment.operators.command(member, *arguments, wakes=False):
                        break
                else:
                    result.faults.append(f"`relay {' '.join(arguments)}` failed, although nothing was broken")

    async def check_all_clear(self, result: RunResult) -> None:
        """Checks that after recovery, dead letters have a finding, and nothing else does except expired jobs."""
        began_s, bound_s = time.monotonic(), self._experiment.members[0].canaries.bound_s
        wrong: dict[tuple[str, str, str], bool] = {}

        async def is_decided() -> bool:
            nonlocal wrong
            wrong = await self._wrong_findings()
            return not wrong or self._journal.running_s(began_s, time.monotonic()) > bound_s

        await eventually(is_decided, within_s=None, every_s=1.0)
        result.unexplained += len(wrong)
        result.faults += [
            f"after the repair, {name or 'the database'} {'has' if has else 'lacks'} the finding {code} for {subject}"
            for (name, code, subject), has in wrong.items()
        ]

    async def _wrong_findings(self) -> dict[tuple[str, str, str], bool]:
        """Maps the (database, code, subject) of each wrong finding to True if it is unexpected, False if missing."""
        findings, wrong = (await self._experiment.operators.inspect()).findings, {}
        for member in self._experiment.served():
            dead = {("dead_letters", name) for (name,) in await member.rows(_DEAD) if not name.startswith("ep.")}
            found = findings.get(member.name, {("database_unavailable", "")}) - {("jobs_expired", "rules")}
            # A destination still counts as failing if its last attempt was for a job that then died or expired.
            found -= {("destination_failing", name) for _, name in dead}
            found -= {("destination_failing", name) for (name,) in await member.rows(_FAILED_LAST)}
            wrong |= {(member.name, *each): each in found for each in found ^ dead}
        return wrong

    async def _until(self, holds: Callable[[], bool], seconds: float) -> None:
        """Waits until `holds()` is true or `seconds` pass.

        Machine stalls do not count, but the wait never lasts more than three times `seconds`.
        """
        began_s = time.monotonic()

        def is_over() -> bool:
            return holds() or self._journal.running_s(began_s, time.monotonic()) >= seconds

        with contextlib.suppress(TimeoutError):
            await eventually(is_over, within_s=3 * seconds, every_s=0.3)
