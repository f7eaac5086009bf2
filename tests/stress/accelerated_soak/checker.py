"""Checks a recording of the accelerated soak test.

To recheck one against the chart's current rules, run `python -m tests.stress.accelerated_soak.checker FOLDER`.
"""

import json
import statistics
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.stress.accelerated_soak import alerts, causes, script
from tests.stress.accelerated_soak.recording import Recording
from tests.stress.accelerated_soak.script import DAY, HOUR, LONG_S, MINUTE, format_time
from tests.stress.accelerated_soak.stalls import find_stalls
from tests.support import oracle

_BUGS = frozenset({"lane_healed", "loop_crashed", "attempt_crashed"})
# Attempts and hourly traffic are retained for a week, so these tables are still growing after two days.
_KEPT_LONGER = frozenset({"attempt", "traffic"})
# A value is stable if it grows by less than 5% or by less than its slack. The table slack is about how many KiB a
# one-row table fluctuates between vacuums.
_SHARE = 0.05
_SLACK = {"memory": 0, "descriptors": 3, "connections": 3, "rows": 20, "table": 256}


class RecordingChecker:
    """Checks a recording. Each check yields one message per violation and passes its statistics to `report`."""

    def __init__(self, folder: Path, report: Callable[[str], None]) -> None:
        self._recording, self._report = Recording(folder), report
        read = self._read = self._recording.read
        [self._run] = read("run")
        self._troubles = script.build_scenarios(self._run.seed)
        self._requests, self._tables = list(read("requests")), list(read("tables"))
        self._end_s = min(self._run.until_s, self._tables[-1].at_s)
        self._committed_s = {(each.name, number): each.at_s for each in read("commits") for number in each.numbers}
        self._accepted_s = {(each.name, each.number): each.at_s for each in self._requests[::-1] if each.status == 204}
        self._lived_s = {(job["name"], job["number"]): job["lived_s"] for each in self._tables for job in each.dead}
        self._ended_s = {each.name: each.at_s for each in read("steps")}
        imported_s = max(self._accepted_s.get(("search", number), LONG_S) for number in range(script.IMPORTED_JOBS))
        self._causes = [
            *causes.scripted_causes(self._ended_s, imported_s),
            *(
                causes.dead_letter_cause(job[0], self._committed_s[job] + lived_s)
                for job, lived_s in self._lived_s.items()
            ),
            *(causes.stall_cause(*each) for each in find_stalls(self._recording)),
        ]

    def faults(self) -> list[str]:
        checks = [self._script, self._guarantees, self._times, self._tokens, self._deaths, self._alerts, self._alarms]
        if self._end_s >= LONG_S:
            checks += [self._retention, self._growth]
        return [fault for check in checks for fault in check()]

    def excused_share(self) -> float:
        """Returns the fraction of the run in which long stalls exempt all alerts and delays."""
        return statistics.fmean(
            causes.is_exempt(at_s, self._causes) for at_s in causes.evaluation_times(0, self._end_s)
        )

    def _script(self) -> Iterator[str]:
        self._report(f"long stalls excuse {100 * self.excused_share():.1f} % of the time")
        yield from (f"at {format_time(each.at_s)}: {each.error}" for each in self._read("errors"))
        if self._end_s < self._run.until_s:
            yield f"the recording ends at {format_time(self._end_s)}"
        for kind, every_s in (("metrics", MINUTE), ("status", HOUR)):
            if (records := sum(1 for _ in self._read(kind))) < self._end_s / every_s:
                yield f"only {records} requests for the {kind} received a response"
        logged = Counter(each.event["event"] for each in self._read("log"))
        self._report(f"the log has {dict(logged.most_common())}")
        yield from (f"a replica has logged {name}" for name in _BUGS & logged.keys())

    def _guarantees(self) -> Iterator[str]:
        """Checks the delivery guarantees, identifying jobs by commit order.

        Abandoned requests are exempt from ordering, because a stalled receiver reads them late.
        """
        places = {job: place for place, job in enumerate(self._committed_s)}
        requests = []
        for each in self._requests:
            entity = self._troubles[each.name].inserts[each.number].entity
            lane = None if entity is None or each.is_abandoned else (each.name, entity)
            place = places[each.name, each.number]
            requests.append(oracle.Request(place, lane, each.at_s, is_accepted=each.status == 204))
        self._report(f"{len(places)} jobs, {len(requests)} requests, {len(oracle.duplicates(requests))} duplicates")
        yield from oracle.find_violations(requests, [place for job, place in places.items() if self._must_arrive(*job)])

    def _must_arrive(self, name: str, number: int) -> bool:
        job = self._troubles[name].inserts[number]
        is_blocked = (name, job.entity) == ("ledger", script.BLOCKED_ENTITY) and "discard" not in self._ended_s
        is_stalled = all(
            causes.is_exempt(at_s, self._causes) for at_s in causes.evaluation_times(job.at_s, self._end_s)
        )
        return not (job.is_bad or is_blocked or is_stalled)

    def _times(self) -> Iterator[str]:
        """A timer must fire at its time, and a pause must hold jobs back until its end."""
        paused_s = self._ended_s.get("pause", LONG_S)
        resumed_s = paused_s - causes.COMMAND_S + script.PAUSE_S
        for (name, number), at_s in self._accepted_s.items():
            planned_s = self._troubles[name].inserts[number].at_s
            is_late = at_s > planned_s + causes.ALERT_LINGER_S and not causes.is_exempt(at_s, self._causes)
            if name == "reports" and (is_late or at_s < planned_s - MINUTE):
                yield f"a timer for {format_time(planned_s)} arrived at {format_time(at_s)}"
            if name == "archive" and paused_s < planned_s <= at_s < resumed_s:
                yield f"a job arrived at {format_time(at_s)}, during the pause"

    def _tokens(self) -> Iterator[str]:
        tokens = sum(1 for _ in self._read("tokens"))
        expired = [each for each in self._requests if (each.name, each.status) == ("gateway", 401)]
        refused = sum(not causes.is_exempt(each.at_s, self._causes) for each in expired)
        self._report(f"{tokens} tokens")
        if refused or tokens > 4 * (1 + self._end_s / HOUR):
            yield f"{tokens} tokens were fetched, and {refused} requests had an expired one"

    def _deaths(self) -> Iterator[str]:
        least_s, most_s = script.RETRY_LIFETIME_S
        for name, trouble in self._troubles.items():
            lived_s = {number: each for (own, number), each in self._lived_s.items() if own == name}
            if lived_s:
                first_s, last_s = min(lived_s.values()), max(lived_s.values())
                self._report(
                    f"{name}: {len(lived_s)} jobs died, after {format_time(first_s)} to {format_time(last_s)} hours"
                )
                if first_s < least_s or last_s > most_s:
                    yield f"the jobs of {name} did not live as long as the manual says"
            for number, job in enumerate(trouble.inserts):
                if job.is_bad and job.at_s + most_s < self._end_s and number not in lived_s:
                    yield f"a bad job of {name} has not died"

    def _alerts(self) -> Iterator[str]:
        fired = alerts.fired_alerts(self._recording, self._end_s)
        for each in fired:
            cause = causes.find_cause(each, self._causes)
            period = f"{format_time(each.from_s)} to {format_time(each.until_s)}"
            text = f"{period} {each.severity} {each.name} {each.destination}"
            if cause:
                self._report(f"{text}: {cause.text}")
            else:
                yield f"{text} has no cause"
        yield from causes.find_missing_alerts(fired, self._causes, self._end_s)

    def _alarms(self) -> Iterator[str]:
        """Checks that findings and events report a destination as failing only when the matching alert is allowed."""
        alarms = [
            ("an event", each.destination, each.at_s)
            for each in self._read("events")
            if each.type == "relay.destination.failing"
        ]
        alarms += [
            ("a finding", finding["subject"], each.at_s)
            for each in self._read("status")
            for finding in json.loads(each.text)["findings"]
            if finding["code"] == "destination_failing"
        ]
        for what, name, at_s in alarms:
            if not any(each.allows(causes.FAILING, name, at_s) for each in self._causes):
                yield f"at {format_time(at_s)}, {what} calls {name} failing"

    def _retention(self) -> Iterator[str]:
        kept_s = [each.kept_s for each in self._tables if each.at_s > DAY + HOUR]
        self._report(
            f"on the second day, the oldest done job was {format_time(min(kept_s))} to {format_time(max(kept_s))} old"
        )
        if min(kept_s) < DAY - HOUR / 2 or max(kept_s) > DAY + HOUR / 2:
            yield "done jobs were not kept for one day"

    def _to_keep(self, at_s: float) -> int:
        """Returns how many jobs retention should keep at `at_s`: those waiting or delivered within the last day."""
        jobs = [job for job, committed_s in self._committed_s.items() if committed_s <= at_s]
        events = sum(at_s - DAY < each.at_s <= at_s for each in self._read("events"))
        return events + sum(self._accepted_s.get(job, at_s) > at_s - DAY for job in jobs)

    def _growth(self) -> Iterator[str]:
        """Checks for growth by comparing hours 42 to 48 with hours 30 to 36, when retention has deleted the import."""
        readings = defaultdict(list)
        for each in self._read("processes"):
            readings["memory", "of a replica in KiB"].append((each.at_s, each.kib))
            readings["descriptors", "of a replica"].append((each.at_s, each.descriptors))
        for each in self._tables:
            readings["connections", "to the database"].append((each.at_s, each.connections))
            readings["rows", "of jobs beyond those to keep"].append((each.at_s, each.jobs - self._to_keep(each.at_s)))
            readings["rows", "of the traffic by minute"].append((each.at_s, each.minutes))
            for table in each.kib.keys() - _KEPT_LONGER:
                readings["table", f"{table} in KiB"].append((each.at_s, each.kib[table]))
        for (kind, what), values in sorted(readings.items()):
            before, after = (
                statistics.median(value for at_s, value in values if hour <= at_s / HOUR < hour + 6)
                for hour in (30, 42)
            )
            text = f"{kind} {what}: {before:.0f}, and 12 hours later {after:.0f}"
            if after - before > max(_SLACK[kind], _SHARE * before):
                yield text
            elif kind != "table" or after != before:
                self._report(text)


if __name__ == "__main__":
    sys.exit("\n".join(RecordingChecker(Path(sys.argv[1]), print).faults()) or 0)
