"""Summarizes the timelines of an entity's jobs in a few sentences. No I/O."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from relay.operator.timeline.record import JobTimeline
from relay.operator.timeline.wording import first_delivery_latency_s, format_elapsed
from relay.text.counts import pluralize

_MAX_HIGHLIGHTS = 3


class Highlight(NamedTuple):
    """A job that failed or delayed other jobs. `text` describes what happened, and is shown after the job's name."""

    timeline: JobTimeline
    text: str


def format_totals(timelines: Sequence[JobTimeline]) -> str:
    """Returns a sentence such as `5 jobs: 3 delivered on time, 2 delivered late`."""
    counts = Counter(_category(timeline) for timeline in timelines)
    order = (
        "delivered on time",
        "delivered late",
        "delivered and replayed",
        "waiting",
        "scheduled",
        "dead",
        "discarded",
    )
    return f"{pluralize(len(timelines), 'job')}: " + ", ".join(
        f"{counts[category]:,} {category}" for category in order if counts[category]
    )


def _category(timeline: JobTimeline) -> str:
    job = timeline.job
    if job.status == "done":
        was_replayed = any(wait.reason == "replay" for wait in timeline.story.waits)
        if was_replayed and {wait.reason for wait in timeline.delays} == {"unknown"}:
            return "delivered and replayed"  # lateness is unknown, because the replay overwrote `scheduled_at`
        return "delivered late" if _late_s(timeline) else "delivered on time"
    if job.status in {"dead", "discarded"}:
        return job.status
    return "scheduled" if job.scheduled_at and job.scheduled_at > job.now else "waiting"


def _late_s(timeline: JobTimeline) -> float:
    return sum(wait.duration_s for wait in timeline.delays)


def find_delay_causes(timelines: Sequence[JobTimeline]) -> list[JobTimeline]:
    """Returns the jobs that best explain the entity's delays: unfinished or dead jobs first, then the most delayed."""
    waiters = _count_waiters(timelines)
    causes = [
        timeline
        for timeline in timelines
        if timeline.story.failed or (waiters[timeline.job.id] and _was_scheduled(timeline))
    ]
    causes.sort(
        key=lambda timeline: (
            timeline.job.finished_at is not None and timeline.job.status != "dead",
            -_late_s(timeline),
        )
    )
    return causes[:_MAX_HIGHLIGHTS]


def highlights(timelines: Sequence[JobTimeline], behind: Mapping[int, int | None], cap: int) -> list[Highlight]:
    """Describes each job that `find_delay_causes` selects.

    `behind` maps a job id to the number of jobs now waiting behind that job, up to `cap`. The timelines cannot supply
    this number, because a blocked job that is also scheduled or paused reports that as its wait reason instead.
    """
    waiters, results = _count_waiters(timelines), list[Highlight]()
    for timeline in find_delay_causes(timelines):
        if timeline.job.holds_lane:
            jobs = behind.get(timeline.job.id) or 0
            others = f"Blocking {pluralize(jobs, 'later job', cap=cap)}"
        else:
            jobs = waiters[timeline.job.id]
            others = f"Delayed {pluralize(jobs, 'later job')}"
        results.append(Highlight(timeline, f"{_describe(timeline)}. {others}." if jobs else f"{_describe(timeline)}."))
    return results


def _count_waiters(timelines: Sequence[JobTimeline]) -> Counter[int | None]:
    """Returns, for each job id, the number of jobs that waited for that job."""
    return Counter(job_id for timeline in timelines for job_id in {wait.job_id for wait in timeline.story.waits})


def _was_scheduled(timeline: JobTimeline) -> bool:
    return any(wait.reason == "scheduled" for wait in timeline.story.waits)


def _describe(timeline: JobTimeline) -> str:
    job, story = timeline
    if failed := story.failed:
        times = pluralize(len(failed), "time") if failed[1:] else "once"
        text = f"failed {'at least ' * bool(story.forgotten_requests)}{times} ({failed[-1].error})"
    else:
        text = "was scheduled for later"
    if (took_s := first_delivery_latency_s(job, story)) is not None:
        text += f". {'Delivered' if took_s == story.took_s else 'First delivered'} after {format_elapsed(took_s)}"
    elif job.status in {"dead", "discarded"}:
        text += ". Now a dead letter" if job.status == "dead" else ". Discarded"
    elif story.held_by == "paused":
        text += ". Destination paused"
    elif story.next_request_at and not story.held_by:
        due_in = format_elapsed((story.next_request_at - job.now).total_seconds())
        text += f". Next retry in {due_in}" if failed else f". Due in {due_in}"
    return text
