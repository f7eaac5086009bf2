"""Rules that derive findings (diagnosed problems) about configured destinations and their jobs. Performs no I/O.

A *run* is one execution of `relay run --until-idle`, and a *visit* is a replica's brief check of a sleeping database. A
*full count* is a periodic count of the whole backlog. While a circuit breaker is *sifting*, it is open but still lets
first attempts through.
"""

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
from relay.operator.findings.unlisted import abandoned_topic_fix, unlisted_finding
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

#: A due job counts as late after this long. Normally it starts within seconds, and a first retry succeeds just as
#: quickly. For a sleeping database, the interval between the replicas' periodic checks is added.
LATE_S = 60.0
#: A single job is reported after it has been failing or blocking its entity for this long, even if other jobs are being
#: delivered.
STUCK_S = 300.0
#: This many failures indicate a problem, if they all belong to one job or if no job has been delivered since.
MIN_FAILURES = 3
# While other jobs are being delivered, failures are reported if the last 5 minutes had at least 10 of them, and they
# make up at least 25% of the attempts.
_MIN_RECENT_FAILURES, _MIN_FAILURE_RATIO = 10, 0.25
_SYNC_ADVICE = "run `relay sync`, then backfill the jobs that the destination missed"
_SHARED_NAME_ADVICE = "make sure that no other service uses this destination name"
_AUTO_RETRY_SUFFIX = "; once fixed, the jobs are retried automatically"
_AWAIT_RECEIVER = "wait for the receiver, or skip the delay"
_CONCURRENCY_ADVICE = "if the receiver can handle more load, raise {} or add replicas"
_CAPACITY_ADVICE = "give the receiver more capacity, or wait; more replicas or a higher `max_in_flight` would not help"
_BUSY_ENTITY_ADVICE = "reduce the receiver's response time, or use more specific entity keys or `latest_only`"
_IDLE_ADVICE = "no jobs are being sent; unless a low rate limit explains this, check the replica logs and /readyz"
_ASLEEP_ADVICE = "the database is sleeping while a limit delays the jobs; raise {} or {}"
# A rate limit is assumed to be the bottleneck once throughput reaches this fraction of the limit.
_AT_LIMIT_RATIO = 0.8
# Maps each kind of limit that replicas report to the settings that control it.
_SETTINGS_BY_LIMIT = {
    "rate": ("rate_per_s", "rate_per_s_total"),
    "total": ("max_in_flight_total",),
    "payload": ("replica.payload_budget_bytes",),
    "connections": ("replica.connection_budget",),
}


def findings(status: Status, facts: FindingFacts) -> Iterator[Finding]:
    """Yields the findings of all destinations."""
    for name in facts.unregistered:
        cause = "configured but not registered, so no job is routed to it"
        yield make_finding("destination_unregistered", name, cause, _SYNC_ADVICE)
    for destination in status.destinations:
        if destination.registered or destination.name != ERROR_DESTINATION:
            yield from _DestinationRules(destination, status, facts).findings()


def last_error(destination: DestinationStatus, facts: FindingFacts) -> LastError | None:
    """Returns the destination's newest error, from either the replicas' reports or its failing and dead jobs."""
    jobs, condition = facts.jobs.get(destination.name, ExampleJobs()), destination.condition
    known = filter(None, (jobs.failure, jobs.death, condition.error if condition else None))
    return max(known, key=lambda error: error.at, default=None)


def _is_expired_lease(error: LastError | None) -> bool:
    return error is not None and error.error_class == ErrorClass.LEASE_EXPIRED.value


class _DestinationRules:
    """Derives the findings of one destination.

    If jobs are waiting for several reasons, only the first reason is reported, because it usually causes the rest.
    """

    def __init__(self, destination: DestinationStatus, status: Status, facts: FindingFacts) -> None:
        self._destination, self._status, self._facts = destination, status, facts
        self._registration = facts.registry.get(destination.name)
        self._jobs = facts.jobs.get(destination.name, ExampleJobs())
        self._topics = facts.failing_topics.get(destination.name, FailingTopics())
        self._quoted_name = shell_quote(destination.name)
        self._unfinished = destination.due + destination.later + destination.running + destination.blocked
        every_s = facts.visited_every_s.get(destination.name, status.asleep.every_s if status.asleep else 0.0)
        self._late_s = LATE_S + every_s
        condition = destination.condition
        self._has_replica = condition is not None and bool(condition.replicas or condition.asleep)

    def findings(self) -> Iterator[Finding]:
        wait_finding = self._orphaned() or self._paused() or self._unserved() or self._failing()
        wait_finding = wait_finding or self._some_failing() or self._overdue()
        registry = self._replica_topics_unregistered() or self._registry_outdated()
        return filter(
            None,
            (
                wait_finding and self._with_job_count(wait_finding),
                self._unlisted(),
                self._web_pages(),
                self._expired(),
                self._dead(),
                registry,
                self._disagreement(),
            ),
        )

    def _make_finding(
        self, code: FindingCode, cause: str, remedy: str, since: datetime | None = None, advice: str | None = None
    ) -> Finding:
        return make_finding(code, self._destination.name, cause, remedy, since, advice=advice)

    def _with_job_count(self, wait_finding: Finding) -> Finding:
        if wait_finding.code == "jobs_failing":
            return wait_finding.with_size(
                headline_counts.describe_failing(self._destination, self._status, self._facts)
            )
        return wait_finding.with_size(
            headline_counts.describe_waiting(self._destination, scheduled=wait_finding.code == "jobs_orphaned")
        )

    # Findings that explain why jobs are waiting

    def _orphaned(self) -> Finding | None:
        destination = self._destination
        is_wanted = (
            self._has_replica
            or destination.name in self._facts.unregistered
            or (destination.registered and not destination.retired)
        )
        if is_wanted or not self._unfinished:
            return None
        return self._make_finding(
            "jobs_orphaned",
            f"{'retired' if destination.retired else 'not registered'}, and no replica sends its waiting jobs",
            "configure it and run `relay sync`, or cancel the jobs with "
            f"`relay job cancel --destination {self._quoted_name}`",
            self._due_since(),
            "configure it and run `relay sync`, or cancel the jobs",
        )

    def _paused(self) -> Finding | None:
        destination, registration = self._destination, self._registration
        if destination.paused_why is None or registration is None or (destination.retired and not self._unfinished):
            return None
        wait = f", or wait until {format_time(registration.paused_until)}" if registration.paused_until else ""
        remedy = f"when its receiver is ready, run `relay resume {self._quoted_name}`{wait}"
        advice = f"resume it when its receiver is ready{wait}"
        if backfill := self._facts.backfills.get(destination.name):
            remedy = advice = f"it cannot be resumed until its backfill finishes; {backfill.remedy}"
        return self._make_finding(
            "destination_paused", f"paused ({destination.paused_why})", remedy, registration.paused_at, advice
        )

    def _unserved(self) -> Finding | None:
        destination, registration = self._destination, self._registration
        if self._has_replica or not self._status.is_served or destination.retired or registration is None:
            return None
        # Allow a grace period: a rollout registers a destination before starting the replicas configured for it.
        if self._facts.age_s(registration.synced_at) < ROLLOUT_S and not self._is_late():
            return None
        remedy = with_copy_warning(
            "start replicas configured with this destination, or retire it with "
            f"`relay sync --retire {self._quoted_name}`"
        )
        return self._make_finding("destination_unserved", "no replica has it configured", remedy, self._due_since())

    def _has_outage(self) -> bool:
        """Whether deliveries have stopped (no success since the latest failures) and jobs are affected."""
        destination, registration = self._destination, self._registration
        has_failed = destination.failing_since is not None or (registration is not None and registration.failing)
        has_affected_jobs = self._has_waiting() or (
            not destination.retired and (destination.dead or destination.discarded_last_hour.get("expired"))
        )
        return bool(has_affected_jobs) and (self._is_blocked() or (has_failed and self._is_failure_persistent()))

    def _is_blocked(self) -> bool:
        """Whether a circuit breaker or Retry-After blocks deliveries. A job in another database may be the cause."""
        if (condition := self._destination.condition) is None:
            return False
        if condition.excused:
            return condition.breaker == "held" and condition.wait_s >= LATE_S and self._destination.due > 0
        return condition.breaker == "open" or condition.wait_s >= LATE_S

    def _has_waiting(self) -> bool:
        destination = self._destination
        # Some failures, such as failing to obtain a token, do not count as an attempt. The job then appears as
        # scheduled instead of retrying, so include scheduled jobs unless the circuit breaker is closed.
        is_held = (
            destination.scheduled and destination.condition is not None and destination.condition.breaker != "closed"
        )
        return bool(destination.due or destination.retrying or destination.running or is_held)

    def _failing(self) -> Finding | None:
        if not self._has_outage() or self._is_at_capacity() or self._delivers_others():
            return None
        destination, registration, has_waiting = self._destination, self._registration, self._has_waiting()
        error = (
            destination.last_error.detail
            if destination.last_error
            else registration.failing_why
            if registration
            else None
        )
        cause = f"deliveries are failing ({error or describe_blocker(destination.condition) or 'unknown error'})"
        topics: tuple[str, ...] = ()
        if (
            self._topics.topics
            and destination.last_error
            and destination.last_error.error_class == "status"
            and self._allows_first_attempts()
        ):
            topics = tuple(self._topics.topics[:MAX_TOPICS])
            cause += f", so far for {format_topics(self._topics.topics)}"
        advice = self._error_remedy(destination.last_error or error)
        subject = "the receiver" if _is_expired_lease(destination.last_error) else "it"
        remedy = f"{advice}; test {subject} with `relay ping {self._quoted_name}`"
        if has_waiting:
            remedy += f"; once fixed, the jobs are retried automatically, or immediately with {self._retry_commands()}"
            advice += _AUTO_RETRY_SUFFIX
        return replace(
            self._make_finding("destination_failing", cause, remedy, destination.failing_since, advice), topics=topics
        )

    def _retry_commands(self, topics: Sequence[str] = ()) -> str:
        # `--topic` accepts only one topic.
        topic_option = f" --topic {shell_quote(topics[0])}" if len(topics) == 1 else ""
        retry_command, condition = (
            f"`relay job retry --destination {self._quoted_name}{topic_option}`",
            self._destination.condition,
        )
        # Also suggest `resume --now` for a sleeping database or between `--until-idle` runs: no replica is connected
        # then, so an open breaker or a Retry-After would not be visible.
        if condition is not None and (condition.breaker != "closed" or condition.asleep):
            return f"`relay resume {self._quoted_name} --now` and {retry_command}"
        return retry_command

    def _is_at_capacity(self) -> bool:
        """Whether the receiver is at capacity: replicas still deliver, but under an adaptive limit.

        Occasional failures are then expected, because the replicas keep testing a higher limit.
        """
        destination, condition = self._destination, self._destination.condition
        return (
            bool(condition and condition.learned and not condition.sifts)
            and self._facts.age_s(destination.failing_since) < LATE_S
        )

    def _is_sifting(self) -> bool:
        return self._destination.condition is not None and self._destination.condition.sifts

    def _allows_first_attempts(self) -> bool:
        """Whether first attempts are still being sent. Assumed true if no replica reports its breaker state."""
        condition = self._destination.condition
        return condition is None or condition.breaker == "closed" or condition.sifts or condition.asleep

    def _delivers_others(self) -> bool:
        """Whether several jobs are failing, but another job was delivered recently, after the failures began."""
        failing_since, delivered_at = self._jobs.failing_since, self._topics.other_at
        if failing_since is None or not self._topics.topics or self._is_at_capacity():
            return False
        # Also accept the latest delivery of any topic, even a failing topic, if it is less than `LATE_S` old. An older
        # delivery counts while the circuit breaker is open but allows first attempts, because few requests are sent
        # then.
        last_at = self._registration.delivered_at if self._registration else None
        is_fresh = self._is_sifting() or self._facts.age_s(last_at) < LATE_S
        if last_at and is_fresh and delivered_after_failure(failing_since.timestamp(), last_at.timestamp()):
            delivered_at = last_at
        is_recent = (
            delivered_at is not None and delivered_at > failing_since and self._facts.age_s(delivered_at) < STUCK_S
        )
        return is_recent and self._allows_first_attempts()

    def _is_failure_persistent(self) -> bool:
        destination, condition = self._destination, self._destination.condition
        has_delivered = destination.done_per_s > 0 or (
            destination.last_hour is not None and destination.last_hour.success_ratio > 0
        )
        if self._awaits_first_retry():
            return False
        # `relay run --until-idle` may have just delivered the last failing job. The destination is then still marked as
        # failing until that command's next heartbeat.
        has_recovered = destination.done_per_s > 0 and self._jobs.failing_id is None and self._facts.visit_s is not None
        return (
            not has_delivered
            or destination.failing_since is None  # cleared by a resume after a long outage
            or (self._facts.age_s(destination.failing_since) >= LATE_S and not has_recovered)
            or (condition is not None and condition.breaker == "half_open")
            or (destination.retrying >= MIN_FAILURES and (condition is None or condition.breaker != "held"))
        )

    def _awaits_first_retry(self) -> bool:
        """Whether at most two jobs have failed, once each, and will be retried soon or in the next periodic run."""
        jobs = self._jobs
        if jobs.failing_attempts != 1 or jobs.failure is None or jobs.retry_at is None or self._topics.topics:
            return False
        is_soon = (jobs.retry_at - jobs.failure.at).total_seconds() < LATE_S
        return is_soon and self._facts.age_s(jobs.retry_at) < self._late_s

    def _some_failing(self) -> Finding | None:
        """Reports jobs that keep failing while other jobs of the destination are delivered."""
        jobs, traffic = self._jobs, self._destination.last_5_min
        if jobs.failing_id is None:
            return None
        error = jobs.failure.detail if jobs.failure else None
        failure_ratio = 1 - traffic.success_ratio if traffic else 0.0
        is_frequent = (
            traffic
            and failure_ratio >= _MIN_FAILURE_RATIO
            and round(failure_ratio * traffic.attempts) >= _MIN_RECENT_FAILURES
        )
        is_frequent = is_frequent and not self._is_at_capacity()
        min_duration_s = LATE_S if (jobs.failing_attempts or 0) >= MIN_FAILURES else STUCK_S
        is_persistent = self._facts.age_s(jobs.failing_since) >= min_duration_s and not self._awaits_first_retry()
        may_be_topic_specific = self._topics.other_at is not None or self._is_sifting() or self._has_outage()
        topics: Sequence[str] = ()
        if may_be_topic_specific and self._delivers_others() and (is_frequent or is_persistent or self._has_outage()):
            topics = self._topics.topics
            cause = (
                f"jobs with {format_topics(topics)} are failing while others are delivered; see job {jobs.failing_id}"
            )
        elif is_frequent:
            cause = f"{100 * failure_ratio:.0f}% of attempts failed in the last 5 minutes; see job {jobs.failing_id}"
        elif is_persistent and not self._is_at_capacity():
            cause = f"job {jobs.failing_id} has failed {pluralize(jobs.failing_attempts or 1, 'attempt')}"
        else:
            return None
        cause += f" ({error})" if error else ""
        behind = sum(lane.behind for lane in self._status.lanes if lane.holder == jobs.failing_id)
        # Mention the blocked jobs only if the finding is about this one job. Otherwise the number would seem to
        # contradict the total in the headline.
        if behind and not (topics or is_frequent):
            cause += f", with {pluralize(behind, 'job', cap=self._status.cap)} behind it"
        advice = self._error_remedy(jobs.failure)
        shows = "names the replica" if _is_expired_lease(jobs.failure) else "prints the responses"
        remedy = (
            f"{advice}; `relay job show {jobs.failing_id}` {shows}; once fixed, the jobs are retried "
            f"automatically, or immediately with {self._retry_commands(topics)}"
        )
        finding = self._make_finding("jobs_failing", cause, remedy, jobs.failing_since, advice + _AUTO_RETRY_SUFFIX)
        if not topics:
            return finding
        headline = f"{join_names(topics, MAX_TOPICS)} {'are' if topics[1:] else 'is'} failing"
        return replace(finding, headline=headline, topics=tuple(topics[:MAX_TOPICS]))

    def _overdue(self) -> Finding | None:
        destination, facts = self._destination, self._facts
        if not self._has_replica:
            return None
        if facts.age_s(self._jobs.lease_end) >= self._late_s:
            cause = "a job's lease has expired, but no replica has reclaimed the job"
            remedy = (
                "check whether the replicas keep restarting (for example, at their memory limit); otherwise end the "
                "transaction that holds a row lock on this job or on its entity's next job"
            )
            return self._make_finding("jobs_overdue", cause, remedy, self._jobs.lease_end)
        if self._is_late():
            cause = (
                f"jobs are delayed ({blocker})"
                if (blocker := describe_blocker(destination.condition))
                else "jobs are delayed"
            )
            remedy = self._lateness_remedy()
            advice = _AWAIT_RECEIVER if remedy.startswith(_AWAIT_RECEIVER) else None
            return self._make_finding("jobs_overdue", cause, remedy, self._due_since(), advice)
        if destination.name in facts.unlisted:
            return None  # topic_unlisted explains why its entities wait
        for job_id, age_s in self._advancing_lanes():
            if age_s >= STUCK_S + self._late_s:
                cause = (
                    f"the entity of job {job_id} has a backlog, because an entity's jobs are delivered one at a time"
                )
                return self._make_finding("jobs_overdue", cause, _BUSY_ENTITY_ADVICE, facts.time_ago(age_s))
        return None

    def _advancing_lanes(self) -> list[tuple[int, float]]:
        """Returns (job id, lateness in seconds) for the entity queues (lanes) that are making progress.

        Without a count of the whole backlog, the lanes are only a sample and may not include the most delayed one.
        """
        if self._destination.outlook is not None and (count := self._facts.full_counts.get(self._destination.name)):
            is_waiting = self._destination.due + self._destination.running + self._destination.blocked > 1
            return [(count.queued_id, count.queued_s)] if is_waiting and count.queued_id and count.queued_s else []
        lanes = [lane for lane in self._status.lanes if lane.destination == self._destination.name]
        return [(lane.holder, lane.age_s) for lane in lanes if lane.why in {"due", "running"}]

    def _lateness_remedy(self) -> str:
        condition = self._destination.condition
        if self._is_at_capacity() and not (condition and condition.limit):
            return _CAPACITY_ADVICE
        if condition is not None and condition.breaker != "closed":
            return f"{_AWAIT_RECEIVER} with `relay resume {self._quoted_name} --now`"
        # Replicas connect to this database only periodically. Assume that they use `relay run --until-idle`, because
        # the database records neither the command nor its time limit.
        if self._facts.visit_s is not None and (total := self._limits().get("rate_per_s_total")):
            return (
                f"raise {self._format_settings('rate_per_s_total')} if the receiver can handle more load; "
                "with this limit, `relay run --until-idle` sends nothing in its first "
                f"{format_duration(startup_delay_s(total))}, so increase `--time-limit` or use `rate_per_s` instead"
            )
        return self._limit_remedy() or self._throughput_remedy()

    def _throughput_remedy(self) -> str:
        # With a large backlog, `running` comes from the last periodic backlog count, which may predate the receiver's
        # recovery.
        is_sending = self._destination.running or self._destination.done_per_s
        if is_sending and self._destination.outlook is not None and self._destination.outlook.busy_entities:
            return _BUSY_ENTITY_ADVICE
        if self._status.asleep:
            limit_settings = self._format_settings(*_SETTINGS_BY_LIMIT["rate"], *_SETTINGS_BY_LIMIT["total"])
            return _ASLEEP_ADVICE.format(limit_settings, self._format_settings("database.max_awake"))
        return _CONCURRENCY_ADVICE.format(self._format_settings("max_in_flight")) if is_sending else _IDLE_ADVICE

    def _limit_remedy(self) -> str | None:
        condition, limits = self._destination.condition, self._limits()
        limit = condition.limit if condition else None
        replicas = max(1, condition.replicas if condition else 1)
        allowed = min(replicas * limits.get("rate_per_s", math.inf), limits.get("rate_per_s_total", math.inf))
        # Infer the rate limit from throughput, because a replica reports that limit only if its token bucket happens to
        # be empty at the heartbeat.
        if limit is None and self._destination.done_per_s >= _AT_LIMIT_RATIO * allowed:
            limit = "rate"
        if limit == "resources":
            return "follow the advice in the `resources_exhausted` event in the replica logs"
        if limit == "payload":
            return (
                f"if the receiver can handle more load, raise {self._format_settings(*_SETTINGS_BY_LIMIT[limit])} "
                "together with the replicas' memory limit, or wait"
            )
        return limit and (
            f"raise the limit {self._format_settings(*_SETTINGS_BY_LIMIT[limit])} "
            "if the receiver can handle more load, or wait"
        )

    def _limits(self) -> Mapping[str, float]:
        return self._facts.expected.limits.get(self._destination.name, {})

    def _format_settings(self, *names: str) -> str:
        """Formats the settings that have a known value, as in `rate_per_s: 2`. If none has, lists only their names."""
        limits = self._limits()
        known = [f"`{name}: {limits[name]:.15g}`" for name in names if name in limits]
        return " or ".join(known or (f"`{name}`" for name in names))

    def _error_remedy(self, error: LastError | str | None) -> str:
        return suggest_remedy(error).replace("`deadline_s`", self._format_settings("deadline_s"))

    def _is_late(self) -> bool:
        """Whether the oldest due job is late. If a backlog count is available, time before a redrive is excluded."""
        age_s, count = self._destination.oldest_due_age_s or 0.0, self._facts.full_counts.get(self._destination.name)
        if count is not None and count.free_s is not None:
            age_s = min(age_s, count.free_s + self._facts.age_s(self._status.counted_at))
        return age_s > self._late_s

    def _due_since(self) -> datetime | None:
        age_s = self._destination.oldest_due_age_s
        return None if age_s is None else self._facts.time_ago(age_s)

    # Other findings, which are reported independently

    def _unlisted(self) -> Finding | None:
        name = self._destination.name
        if not (self._has_replica and (unlisted := self._facts.unlisted.get(name))):
            return None
        return unlisted_finding("topic_unlisted", name, unlisted, self._facts, "relay sync")

    def _web_pages(self) -> Finding | None:
        """Reports a receiver that used to return normal responses, but now returns web pages with a success status."""
        registration = self._registration
        if (
            registration is None
            or self._destination.retired
            or not (registration.plain_at and registration.page_at)
            or registration.page_at <= registration.plain_at
        ):
            return None
        cause = (
            f"since its last normal response at {format_time(registration.plain_at)}, the receiver has returned "
            "a web page with a success status, so jobs may be marked done without being processed"
        )
        replay = (
            f"relay replay --destination {self._quoted_name} "
            f"--since {format_time(registration.plain_at).replace(' ', 'T')}"
        )
        remedy = (
            f"`relay ping {self._quoted_name}` shows the page; fix the receiver, then run `{replay}`; "
            "save that command now, because the next normal response clears this finding"
        )
        return self._make_finding("answers_are_web_pages", cause, remedy, registration.plain_at)

    def _expired(self) -> Finding | None:
        if not (jobs := self._destination.discarded_last_hour.get("expired")):
            return None
        cause = f"in the last hour, {pluralize(jobs, 'job')} expired before delivery"
        now = f" (now {self._format_settings('max_age_s')})" if "max_age_s" in self._limits() else ""
        remedy = (
            f"fix the cause of the delay, or allow more time with `max_age_s`{now} or `expires_at`; this finding "
            "clears after an hour"
        )
        return self._make_finding("jobs_expired", cause, remedy).with_size(f"{jobs:,} in the last hour")

    def _dead(self) -> Finding | None:
        dest, jobs = self._destination, self._jobs
        if not dest.dead:
            return None
        cause = pluralize(dest.dead, "dead letter", cap=dest.display_cap("dead"))
        if dest.standing_lanes:
            cause += (
                ", blocking "
                f"{pluralize(dest.standing_lanes, 'entity', 'entities', cap=dest.display_cap('standing_lanes'))}"
            )
        cause += f" (job {jobs.dead_id}: {jobs.death.detail})" if jobs.death else ""
        fix = f"{LEASE_ADVICE}; fix the cause" if _is_expired_lease(jobs.death) else "fix the cause"
        remedy = (
            f"{fix} and run `relay dead redrive --destination {self._quoted_name}`, or discard them with "
            f"`relay dead discard --destination {self._quoted_name}`"
        )
        pronoun = "it" if dest.dead == 1 else "them"
        advice = f"{fix} and redrive {pronoun}, or discard {pronoun}"
        remedy, advice = abandoned_topic_fix(dest.name, jobs.death) or (remedy, advice)
        finding = self._make_finding("dead_letters", cause, remedy, jobs.dead_since, advice)
        return replace(
            finding,
            headline=(
                f"{dest.name} has {headline_counts.format_count(dest.dead, 'dead letter', more='dead' in dest.capped)}"
            ),
        )

    def _replica_topics_unregistered(self) -> Finding | None:
        """Reports topics that running replicas subscribe to but the registry lacks, regardless of the local config."""
        registration = self._registration
        if registration is None or self._destination.retired or self._facts.age_s(registration.synced_at) < ROLLOUT_S:
            return None
        if not (missing := find_uncovered(registration.wanted, registration.topics)):
            return None
        cause = (
            f"running replicas are configured with topics that are not registered ({join_names(missing)}), "
            "so those jobs are not routed to it"
        )
        generation = (
            f"with a registry.generation of at least {registration.generation}, " if registration.generation else ""
        )
        remedy = f"unless these replicas are outdated, {_SHARED_NAME_ADVICE}; then, {generation}{_SYNC_ADVICE}"
        return self._make_finding("destination_unregistered", cause, remedy)

    def _registry_outdated(self) -> Finding | None:
        """Reports a configured destination that is retired or has unregistered topics, except during a rollout."""
        registration, expected = self._registration, self._facts.expected
        if registration is None or (topics := expected.topics.get(self._destination.name)) is None:
            return None
        if registration.generation > expected.generation or self._facts.age_s(registration.synced_at) < ROLLOUT_S:
            return None
        if self._destination.retired:
            return self._make_finding("destination_unregistered", "configured but retired", _SYNC_ADVICE)
        if missing := find_uncovered(topics, registration.topics):
            cause = (
                f"configured with topics that are not registered ({join_names(missing)}), so those jobs are not routed "
                "to it"
            )
            return self._make_finding("destination_unregistered", cause, f"{_SHARED_NAME_ADVICE}; then {_SYNC_ADVICE}")
        return None

    def _disagreement(self) -> Finding | None:
        if (disagreement := self._destination.disagreement) is None:
            return None
        differences = " and ".join({"url": "URLs", "secrets": "signing secrets"}[field] for field in disagreement.about)
        groups = " versus ".join(", ".join(group) for group in disagreement.groups)
        cause = (
            f"replicas have had different {differences} for {format_duration(disagreement.for_s)} ({groups}), "
            "so a job's delivery depends on which replica claims it"
        )
        remedy = "give all replicas the same configuration, stop any stray replicas, or use two destination names"
        if "url" in disagreement.about:
            remedy += (
                " (a different cloud identity, or `body`, `when` or `query` on only some replicas, also counts as a "
                "different URL)"
            )
        return self._make_finding("replicas_disagree", cause, remedy, self._facts.time_ago(disagreement.for_s))
