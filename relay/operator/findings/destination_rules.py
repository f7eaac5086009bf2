"""The findings about configured destinations and their jobs. No I/O."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from relay.engine.flow.fleet_rate_limit import startup_delay_s
from relay.model.captures import ERROR_DESTINATION
from relay.model.delivery import ErrorClass
from relay.model.finding import MAX_TOPICS, Finding, FindingCode, make_finding
from relay.operator.findings import headline_counts
from relay.operator.findings.facts import ExampleJobs, FailingTopics, FindingFacts
from relay.operator.ping_advice import suggest_remedy
from relay.operator.status.snapshot import DestinationStatus, Status
from relay.rules.diagnosis.destination_condition import LastError, describe_blocker
from relay.rules.diagnosis.expired_leases import LEASE_ADVICE
from relay.rules.diagnosis.fingerprints import ROLLOUT_S
from relay.rules.matching.topics import find_uncovered
from relay.rules.outcomes.categories import delivered_after_failure
from relay.text.commands import shell_quote
from relay.text.copy_advice import with_copy_warning
from relay.text.counts import format_topics, join_names, pluralize
from relay.text.times import format_duration, format_time

#: A job is late after this time. Normally a due job starts within seconds, and a first retry succeeds as quickly. For a
#: sleeping database, the time between two visits is added.
LATE_S = 60.0
#: For how long a single job may fail or hold up its entity while others are delivered.
STUCK_S = 300.0
#: This many failures count as a problem: of one job, or of several jobs without a delivery since.
MIN_FAILURES = 3
# While other jobs are delivered, failures count if 5 minutes have this many, and this share of the attempts.
_MANY_FAILURES, _FAILED_SHARE = 10, 0.25
_SYNC = "run `relay sync`, then backfill the jobs that the destination missed"
_SHARED_NAME = "make sure that no other service uses this destination name"
_BY_THEMSELVES = "; once fixed, the jobs are retried automatically"
_AWAIT_RECEIVER = "wait for the receiver, or skip the delay"
_SLOW = "if the receiver can handle more load, raise {} or add replicas"
_FULL = "give the receiver more capacity, or wait; more replicas or a higher `max_in_flight` would not help"
_ONE_BY_ONE = "reduce the receiver's response time, or use more specific entity keys or `latest_only`"
_IDLE = "no jobs are being sent; unless a low rate limit explains this, check the replica logs and /readyz"
_ASLEEP = "the database is sleeping while a limit delays the jobs; raise {} or {}"
# From this share of a rate limit on, that limit decides the rate.
_AT_LIMIT = 0.8
# The settings behind each limit that replicas report.
_SETTINGS = {
    "rate": ("rate_per_s", "rate_per_s_total"),
    "total": ("max_in_flight_total",),
    "payload": ("replica.payload_budget_bytes",),
    "connections": ("replica.connection_budget",),
}


def findings(status: Status, facts: FindingFacts) -> Iterator[Finding]:
    """Yields the findings of all destinations."""
    for name in facts.unregistered:
        cause = "configured but not registered, so no job is routed to it"
        yield make_finding("destination_unregistered", name, cause, _SYNC)
    for each in status.destinations:
        if each.registered or each.name != ERROR_DESTINATION:
            yield from _Rule(each, status, facts).findings()


def last_error(destination: DestinationStatus, facts: FindingFacts) -> LastError | None:
    """Returns the newest error that a replica or an undelivered job knows."""
    jobs, condition = facts.jobs.get(destination.name, ExampleJobs()), destination.condition
    known = filter(None, (jobs.failure, jobs.death, condition.error if condition else None))
    return max(known, key=lambda error: error.at, default=None)


def _is_expired_lease(error: LastError | None) -> bool:
    return error is not None and error.error_class == ErrorClass.LEASE_EXPIRED.value


class _Rule:
    """Finds the findings of one destination.

    Of the reasons for which its jobs wait, it reports only the first, which explains the others.
    """

    def __init__(self, destination: DestinationStatus, status: Status, facts: FindingFacts) -> None:
        self._it, self._status, self._facts = destination, status, facts
        self._row = facts.registry.get(destination.name)
        self._jobs = facts.jobs.get(destination.name, ExampleJobs())
        self._topics = facts.failing_topics.get(destination.name, FailingTopics())
        self._name = shell_quote(destination.name)
        self._waiting = destination.due + destination.later + destination.running + destination.blocked
        every_s = facts.visited_every_s.get(destination.name, status.asleep.every_s if status.asleep else 0.0)
        self._late_s = LATE_S + every_s
        condition = destination.condition
        self._has_replica = condition is not None and bool(condition.replicas or condition.asleep)

    def findings(self) -> Iterator[Finding]:
        waits = self._orphaned() or self._paused() or self._unserved() or self._failing()
        waits = waits or self._some_failing() or self._overdue()
        registry = self._overwritten() or self._outdated()
        return filter(
            None,
            (
                waits and self._sized(waits),
                self._web_pages(),
                self._expired(),
                self._dead(),
                registry,
                self._disagreement(),
            ),
        )

    def _found(
        self, code: FindingCode, cause: str, remedy: str, since: datetime | None = None, advice: str | None = None
    ) -> Finding:
        return make_finding(code, self._it.name, cause, remedy, since, advice=advice)

    def _sized(self, waits: Finding) -> Finding:
        if waits.code == "jobs_failing":
            return waits.with_size(headline_counts.describe_failing(self._it, self._status, self._facts))
        return waits.with_size(headline_counts.describe_waiting(self._it, scheduled=waits.code == "jobs_orphaned"))

    # Why jobs wait

    def _orphaned(self) -> Finding | None:
        it = self._it
        is_wanted = self._has_replica or it.name in self._facts.unregistered or (it.registered and not it.retired)
        if is_wanted or not self._waiting:
            return None
        return self._found(
            "jobs_orphaned",
            f"{'retired' if it.retired else 'not registered'}, and no replica sends its waiting jobs",
            f"configure it and run `relay sync`, or cancel the jobs with `relay job cancel --destination {self._name}`",
            self._due_since(),
            "configure it and run `relay sync`, or cancel the jobs",
        )

    def _paused(self) -> Finding | None:
        it, row = self._it, self._row
        if it.paused_why is None or row is None or (it.retired and not self._waiting):
            return None
        wait = f", or wait until {format_time(row.paused_until)}" if row.paused_until else ""
        remedy = f"when its receiver is ready, run `relay resume {self._name}`{wait}"
        advice = f"resume it when its receiver is ready{wait}"
        if backfill := self._facts.backfills.get(it.name):
            remedy = advice = f"it cannot be resumed until its backfill finishes; {backfill.remedy}"
        return self._found("destination_paused", f"paused ({it.paused_why})", remedy, row.paused_at, advice)

    def _unserved(self) -> Finding | None:
        it, row = self._it, self._row
        if self._has_replica or not self._status.is_served or it.retired or row is None:
            return None
        # A rollout registers a destination before it starts the replicas that have it.
        if self._facts.age_s(row.synced_at) < ROLLOUT_S and not self._is_late():
            return None
        remedy = with_copy_warning(
            f"start replicas configured with this destination, or retire it with `relay sync --retire {self._name}`"
        )
        return self._found("destination_unserved", "no replica has it configured", remedy, self._due_since())

    def _has_stopped(self) -> bool:
        """Whether no attempt has succeeded since the last failures, and jobs are affected."""
        it, row = self._it, self._row
        has_failed = it.failing_since is not None or (row is not None and row.failing)
        has_victims = self._has_waiting() or (not it.retired and (it.dead or it.discarded_last_hour.get("expired")))
        return bool(has_victims) and (self._is_held_back() or (has_failed and self._is_more_than_a_retry()))

    def _is_held_back(self) -> bool:
        """Whether a breaker or a Retry-After stops the jobs. A job of another database may have caused that."""
        if (condition := self._it.condition) is None:
            return False
        if condition.excused:
            return condition.breaker == "held" and condition.wait_s >= LATE_S and self._it.due > 0
        return condition.breaker == "open" or condition.wait_s >= LATE_S

    def _has_waiting(self) -> bool:
        it = self._it
        # After a failure that is not charged, such as that of a token, a job counts as scheduled.
        is_held = it.scheduled and it.condition is not None and it.condition.breaker != "closed"
        return bool(it.due or it.retrying or it.running or is_held)

    def _failing(self) -> Finding | None:
        if not self._has_stopped() or self._is_full() or self._delivers_others():
            return None
        it, row, waits = self._it, self._row, self._has_waiting()
        error = it.last_error.detail if it.last_error else row.failing_why if row else None
        cause = f"deliveries are failing ({error or describe_blocker(it.condition) or 'unknown error'})"
        topics: tuple[str, ...] = ()
        if self._topics.topics and it.last_error and it.last_error.error_class == "status" and self._sends_untried():
            topics = tuple(self._topics.topics[:MAX_TOPICS])
            cause += f", so far for {format_topics(self._topics.topics)}"
        advice = self._against(it.last_error or error)
        subject = "the receiver" if _is_expired_lease(it.last_error) else "it"
        remedy = f"{advice}; test {subject} with `relay ping {self._name}`"
        if waits:
            remedy += f"; once fixed, the jobs are retried automatically, or immediately with {self._retry_now()}"
            advice += _BY_THEMSELVES
        return replace(self._found("destination_failing", cause, remedy, it.failing_since, advice), topics=topics)

    def _retry_now(self, topics: Sequence[str] = ()) -> str:
        # The option takes one topic.
        only = f" --topic {shell_quote(topics[0])}" if len(topics) == 1 else ""
        then, condition = f"`relay job retry --destination {self._name}{only}`", self._it.condition
        # While the database sleeps, and between two runs, no live row shows a breaker or a Retry-After.
        if condition is not None and (condition.breaker != "closed" or condition.asleep):
            return f"`relay resume {self._name} --now` and {then}"
        return then

    def _is_full(self) -> bool:
        """Whether the replicas have learned a limit, and still deliver. Their tries to send more then fail at times."""
        it, condition = self._it, self._it.condition
        return (
            bool(condition and condition.learned and not condition.sifts)
            and self._facts.age_s(it.failing_since) < LATE_S
        )

    def _sifts(self) -> bool:
        return self._it.condition is not None and self._it.condition.sifts

    def _sends_untried(self) -> bool:
        """Whether jobs that were not tried yet are sent, as far as is known."""
        condition = self._it.condition
        return condition is None or condition.breaker == "closed" or condition.sifts or condition.asleep

    def _delivers_others(self) -> bool:
        """Whether several jobs fail, and another was delivered lately, after they had begun to."""
        first, delivered_at = self._jobs.failing_since, self._topics.other_at
        if first is None or not self._topics.topics or self._is_full():
            return False
        # A delivery of a failing topic counts for a shorter time, unless a breaker leaves few chances for another.
        last_at = self._row.delivered_at if self._row else None
        is_fresh = self._sifts() or self._facts.age_s(last_at) < LATE_S
        if last_at and is_fresh and delivered_after_failure(first.timestamp(), last_at.timestamp()):
            delivered_at = last_at
        is_recent = delivered_at is not None and delivered_at > first and self._facts.age_s(delivered_at) < STUCK_S
        return is_recent and self._sends_untried()

    def _is_more_than_a_retry(self) -> bool:
        it, condition = self._it, self._it.condition
        has_delivered = it.done_per_s > 0 or (it.last_hour is not None and it.last_hour.success_ratio > 0)
        if self._awaits_first_retry():
            return False
        # A run has just delivered the retry, and its next heartbeat will record that.
        is_over = it.done_per_s > 0 and self._jobs.failing_id is None and self._facts.visit_s is not None
        return (
            not has_delivered
            or it.failing_since is None  # a resume has reset it after a long outage
            or (self._facts.age_s(it.failing_since) >= LATE_S and not is_over)
            or (condition is not None and condition.breaker == "half_open")
            or (it.retrying >= MIN_FAILURES and (condition is None or condition.breaker != "held"))
        )

    def _awaits_first_retry(self) -> bool:
        """Whether one or two jobs have failed once, and their retry comes soon, or with the next run."""
        jobs = self._jobs
        if jobs.failing_attempts != 1 or jobs.failure is None or jobs.retry_at is None or self._topics.topics:
            return False
        is_soon = (jobs.retry_at - jobs.failure.at).total_seconds() < LATE_S
        return is_soon and self._facts.age_s(jobs.retry_at) < self._late_s

    def _some_failing(self) -> Finding | None:
        """Reports jobs that keep failing while other jobs of the destination are delivered."""
        jobs, traffic = self._jobs, self._it.last_5_min
        if jobs.failing_id is None:
            return None
        error = jobs.failure.detail if jobs.failure else None
        share = 1 - traffic.success_ratio if traffic else 0.0
        is_frequent = traffic and share >= _FAILED_SHARE and round(share * traffic.attempts) >= _MANY_FAILURES
        is_frequent = is_frequent and not self._is_full()
        lasts_s = LATE_S if (jobs.failing_attempts or 0) >= MIN_FAILURES else STUCK_S
        is_lasting = self._facts.age_s(jobs.failing_since) >= lasts_s and not self._awaits_first_retry()
        of_topics = self._topics.other_at is not None or self._sifts() or self._has_stopped()
        topics: Sequence[str] = ()
        if of_topics and self._delivers_others() and (is_frequent or is_lasting or self._has_stopped()):
            topics = self._topics.topics
            cause = (
                f"jobs with {format_topics(topics)} are failing while others are delivered; see job {jobs.failing_id}"
            )
        elif is_frequent:
            cause = f"{100 * share:.0f}% of attempts failed in the last 5 minutes; see job {jobs.failing_id}"
        elif is_lasting and not self._is_full():
            cause = f"job {jobs.failing_id} has failed {pluralize(jobs.failing_attempts or 1, 'attempt')}"
        else:
            return None
        cause += f" ({error})" if error else ""
        behind = sum(lane.behind for lane in self._status.lanes if lane.holder == jobs.failing_id)
        # Beside the size of the headline, the jobs behind one example would mislead.
        if behind and not (topics or is_frequent):
            cause += f", with {pluralize(behind, 'job', cap=self._status.cap)} behind it"
        advice = self._against(jobs.failure)
        shows = "names the replica" if _is_expired_lease(jobs.failure) else "prints the responses"
        remedy = (
            f"{advice}; `relay job show {jobs.failing_id}` {shows}; once fixed, the jobs are retried "
            f"automatically, or immediately with {self._retry_now(topics)}"
        )
        found = self._found("jobs_failing", cause, remedy, jobs.failing_since, advice + _BY_THEMSELVES)
        if not topics:
            return found
        headline = f"{join_names(topics, MAX_TOPICS)} {'are' if topics[1:] else 'is'} failing"
        return replace(found, headline=headline, topics=tuple(topics[:MAX_TOPICS]))

    def _overdue(self) -> Finding | None:
        it, facts = self._it, self._facts
        if not self._has_replica:
            return None
        if facts.age_s(self._jobs.lease_end) >= self._late_s:
            cause = "a job's lease has expired, but no replica has reclaimed the job"
            remedy = (
                "check whether the replicas keep restarting (for example, at their memory limit); otherwise end the "
                "transaction that holds a row lock on this job or on its entity's next job"
            )
            return self._found("jobs_overdue", cause, remedy, self._jobs.lease_end)
        if self._is_late():
            cause = f"jobs are delayed ({why})" if (why := describe_blocker(it.condition)) else "jobs are delayed"
            remedy = self._against_lateness()
            advice = _AWAIT_RECEIVER if remedy.startswith(_AWAIT_RECEIVER) else None
            return self._found("jobs_overdue", cause, remedy, self._due_since(), advice)
        for job_id, age_s in self._moving_lanes():
            if age_s >= STUCK_S + self._late_s:
                cause = (
                    f"the entity of job {job_id} has a backlog, because an entity's jobs are delivered one at a time"
                )
                return self._found("jobs_overdue", cause, _ONE_BY_ONE, facts.time_ago(age_s))
        return None

    def _moving_lanes(self) -> list[tuple[int, float]]:
        """Returns a job and the lateness of lanes that advance. Only a full count is sure to find the worst."""
        if self._it.outlook is not None and (count := self._facts.full_counts.get(self._it.name)):
            is_waiting = self._it.due + self._it.running + self._it.blocked > 1
            return [(count.queued_id, count.queued_s)] if is_waiting and count.queued_id and count.queued_s else []
        own = [lane for lane in self._status.lanes if lane.destination == self._it.name]
        return [(lane.holder, lane.age_s) for lane in own if lane.why in {"due", "running"}]

    def _against_lateness(self) -> str:
        condition = self._it.condition
        if self._is_full() and not (condition and condition.limit):
            return _FULL
        if condition is not None and condition.breaker != "closed":
            return f"{_AWAIT_RECEIVER} with `relay resume {self._name} --now`"
        # The database does not record whether its visits are runs, nor their time limit.
        if self._facts.visit_s is not None and (total := self._limits().get("rate_per_s_total")):
            return (
                f"raise {self._setting('rate_per_s_total')} if the receiver can handle more load; with this limit, "
                f"`relay run --until-idle` sends nothing in its first {format_duration(startup_delay_s(total))}, so increase "
                "`--time-limit` or use `rate_per_s` instead"
            )
        return self._against_limit() or self._against_slowness()

    def _against_slowness(self) -> str:
        # In a large backlog, `running` is that of a count, which may be from before the receiver was repaired.
        is_sending = self._it.running or self._it.done_per_s
        if is_sending and self._it.outlook is not None and self._it.outlook.busy_entities:
            return _ONE_BY_ONE
        if self._status.asleep:
            own = self._setting(*_SETTINGS["rate"], *_SETTINGS["total"])
            return _ASLEEP.format(own, self._setting("database.max_awake"))
        return _SLOW.format(self._setting("max_in_flight")) if is_sending else _IDLE

    def _against_limit(self) -> str | None:
        condition, limits = self._it.condition, self._limits()
        limit = condition.limit if condition else None
        replicas = max(1, condition.replicas if condition else 1)
        allowed = min(replicas * limits.get("rate_per_s", math.inf), limits.get("rate_per_s_total", math.inf))
        # A replica reports its rate limit only if it has no token at the moment of its heartbeat.
        if limit is None and self._it.done_per_s >= _AT_LIMIT * allowed:
            limit = "rate"
        if limit == "resources":
            return "follow the advice in the `resources_exhausted` event in the replica logs"
        if limit == "payload":
            return (
                f"if the receiver can handle more load, raise {self._setting(*_SETTINGS[limit])} together with the "
                "replicas' memory limit, or wait"
            )
        return limit and (
            f"raise the limit {self._setting(*_SETTINGS[limit])} if the receiver can handle more load, or wait"
        )

    def _limits(self) -> Mapping[str, float]:
        return self._facts.expected.limits.get(self._it.name, {})

    def _setting(self, *names: str) -> str:
        """Returns those of the settings that this configuration has, as `rate_per_s: 2`; otherwise only their names."""
        limits = self._limits()
        known = [f"`{name}: {limits[name]:.15g}`" for name in names if name in limits]
        return " or ".join(known or (f"`{name}`" for name in names))

    def _against(self, error: LastError | str | None) -> str:
        return suggest_remedy(error).replace("`deadline_s`", self._setting("deadline_s"))

    def _is_late(self) -> bool:
        """Whether a due job is late. Its age includes the time before a redrive, which only a count leaves out."""
        age_s, count = self._it.oldest_due_age_s or 0.0, self._facts.full_counts.get(self._it.name)
        if count is not None and count.free_s is not None:
            age_s = min(age_s, count.free_s + self._facts.age_s(self._status.counted_at))
        return age_s > self._late_s

    def _due_since(self) -> datetime | None:
        age_s = self._it.oldest_due_age_s
        return None if age_s is None else self._facts.time_ago(age_s)

    # What can be wrong besides

    def _web_pages(self) -> Finding | None:
        """Reports successes that have turned into web pages. A receiver that has always answered so is not reported."""
        row = self._row
        if row is None or self._it.retired or not (row.plain_at and row.page_at) or row.page_at <= row.plain_at:
            return None
        cause = (
            f"since its last normal response at {format_time(row.plain_at)}, the receiver has returned a web page or a "
            "fatal error with a success status, so jobs may be marked done without being processed"
        )
        replay = f"relay replay --destination {self._name} --since {format_time(row.plain_at).replace(' ', 'T')}"
        remedy = (
            f"`relay ping {self._name}` shows the page; fix the receiver, then run `{replay}`; save that command now, "
            "because the next normal response clears this finding"
        )
        return self._found("answers_are_web_pages", cause, remedy, row.plain_at)

    def _expired(self) -> Finding | None:
        if not (jobs := self._it.discarded_last_hour.get("expired")):
            return None
        cause = f"in the last hour, {pluralize(jobs, 'job')} expired before delivery"
        now = f" (now {self._setting('max_age_s')})" if "max_age_s" in self._limits() else ""
        remedy = (
            f"fix the cause of the delay, or allow more time with `max_age_s`{now} or `expires_at`; this finding "
            "clears after an hour"
        )
        return self._found("jobs_expired", cause, remedy).with_size(f"{jobs:,} in the last hour")

    def _dead(self) -> Finding | None:
        it, jobs = self._it, self._jobs
        if not it.dead:
            return None
        cause = pluralize(it.dead, "dead letter", cap=it.display_cap("dead"))
        if it.standing_lanes:
            cause += (
                f", blocking {pluralize(it.standing_lanes, 'entity', 'entities', cap=it.display_cap('standing_lanes'))}"
            )
        cause += f" (job {jobs.dead_id}: {jobs.death.detail})" if jobs.death else ""
        fix = f"{LEASE_ADVICE}; fix the cause" if _is_expired_lease(jobs.death) else "fix the cause"
        remedy = (
            f"{fix} and run `relay dead redrive --destination {self._name}`, or discard them with "
            f"`relay dead discard --destination {self._name}`"
        )
        pronoun = "it" if it.dead == 1 else "them"
        advice = f"{fix} and redrive {pronoun}, or discard {pronoun}"
        found = self._found("dead_letters", cause, remedy, jobs.dead_since, advice)
        return replace(
            found,
            headline=f"{it.name} has {headline_counts.format_count(it.dead, 'dead letter', more='dead' in it.capped)}",
        )

    def _overwritten(self) -> Finding | None:
        """Reports topics that running replicas have and the registry lacks, whatever configuration the reader has."""
        row = self._row
        if row is None or self._it.retired or self._facts.age_s(row.synced_at) < ROLLOUT_S:
            return None
        if not (missing := find_uncovered(row.wanted, row.topics)):
            return None
        cause = (
            f"running replicas are configured with topics that are not registered ({join_names(missing)}), so those jobs "
            "are not routed to it"
        )
        generation = f"with a registry.generation of at least {row.generation}, " if row.generation else ""
        remedy = f"unless these replicas are outdated, {_SHARED_NAME}; then, {generation}{_SYNC}"
        return self._found("destination_unregistered", cause, remedy)

    def _outdated(self) -> Finding | None:
        """Reports a destination that is retired or lacks topics of this configuration, unless a rollout explains it."""
        row, expected = self._row, self._facts.expected
        if row is None or (topics := expected.topics.get(self._it.name)) is None:
            return None
        if row.generation > expected.generation or self._facts.age_s(row.synced_at) < ROLLOUT_S:
            return None
        if self._it.retired:
            return self._found("destination_unregistered", "configured but retired", _SYNC)
        if missing := find_uncovered(topics, row.topics):
            cause = (
                f"configured with topics that are not registered ({join_names(missing)}), so those jobs are not routed "
                "to it"
            )
            return self._found("destination_unregistered", cause, f"{_SHARED_NAME}; then {_SYNC}")
        return None

    def _disagreement(self) -> Finding | None:
        if (found := self._it.disagreement) is None:
            return None
        what = " and ".join({"url": "URLs", "secrets": "signing secrets"}[each] for each in found.about)
        groups = " versus ".join(", ".join(group) for group in found.groups)
        cause = (
            f"replicas have had different {what} for {format_duration(found.for_s)} ({groups}), so a job's delivery depends "
            "on which replica claims it"
        )
        remedy = "give all replicas the same configuration, stop any stray replicas, or use two destination names"
        if "url" in found.about:
            remedy += (
                " (a different cloud identity, or `body`, `when` or `query` on only some replicas, also counts as a "
                "different URL)"
            )
        return self._found("replicas_disagree", cause, remedy, self._facts.time_ago(found.for_s))
