"""Sums up the stories of an entity's jobs in a few sentences. No I/O."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from relay.operator.timeline.record import JobTimeline
from relay.operator.timeline.wording import first_delivery_latency_s, format_elapsed
from relay.text.counts import pluralize

_MOST_HIGHLIGHTS = 3


class Highlight(NamedTuple):
    """A job that failed or held up others. `text` follows its name."""

    timeline: JobTimeline
    text: str


def format_totals(told: Sequence[JobTimeline]) -> str:
    """Returns a sentence such as `5 jobs: 3 delivered on time, 2 delivered late`."""
    kinds = Counter(_kind(each) for each in told)
    order = (
        "delivered on time",
        "delivered late",
        "delivered and replayed",
        "waiting",
        "scheduled",
        "dead",
        "discarded",
    )
    return f"{pluralize(len(told), 'job')}: " + ", ".join(f"{kinds[each]:,} {each}" for each in order if kinds[each])


def _kind(told: JobTimeline) -> str:
    job = told.job
    if job.status == "done":
        was_replayed = any(each.reason == "replay" for each in told.story.waits)
        if was_replayed and {each.reason for each in told.delays} == {"unknown"}:
            return "delivered and replayed"  # a replay overwrites the schedule, which may have explained the wait
        return "delivered late" if _late_s(told) else "delivered on time"
    if job.status in {"dead", "discarded"}:
        return job.status
    return "scheduled" if job.scheduled_at and job.scheduled_at > job.now else "waiting"


def _late_s(told: JobTimeline) -> float:
    return sum(each.duration_s for each in told.delays)


def find_delay_causes(told: Sequence[JobTimeline]) -> list[JobTimeline]:
    """Returns the jobs that explain most: first those that still fail, then those that took longest."""
    waited = _waited_for(told)
    found = [each for each in told if each.story.failed or (waited[each.job.id] and _was_scheduled(each))]
    found.sort(key=lambda each: (each.job.finished_at is not None and each.job.status != "dead", -_late_s(each)))
    return found[:_MOST_HIGHLIGHTS]


def highlights(told: Sequence[JobTimeline], behind: Mapping[int, int | None], cap: int) -> list[Highlight]:
    """Describes the `causes`. `behind` has the number of jobs that now wait behind each, up to `cap`.

    The stories cannot tell that number, since a job that is also scheduled or paused has that as its reason.
    """
    waited, found = _waited_for(told), list[Highlight]()
    for each in find_delay_causes(told):
        if each.job.holds_lane:
            jobs = behind.get(each.job.id) or 0
            others = f"Blocking {pluralize(jobs, 'later job', cap=cap)}"
        else:
            jobs = waited[each.job.id]
            others = f"Delayed {pluralize(jobs, 'later job')}"
        found.append(Highlight(each, f"{_text(each)}. {others}." if jobs else f"{_text(each)}."))
    return found


def _waited_for(told: Sequence[JobTimeline]) -> Counter[int | None]:
    """Counts for each job the stories that name it as a reason."""
    return Counter(job_id for each in told for job_id in {wait.job_id for wait in each.story.waits})


def _was_scheduled(told: JobTimeline) -> bool:
    return any(each.reason == "scheduled" for each in told.story.waits)


def _text(told: JobTimeline) -> str:
    job, story = told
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
