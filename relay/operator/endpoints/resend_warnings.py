"""Explains why resending a time range may not give the receiver every event that it has lost. No I/O."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal

from relay.text.times import format_time

WarningCode = Literal["incomplete_history", "unsubscribed", "resent_earlier", "failed_events"]


@dataclass(frozen=True, slots=True)
class ResendWarning:
    """A reason why the receiver may not get every lost event."""

    code: WarningCode
    text: str


@dataclass(frozen=True, slots=True)
class RangeSummary:
    """What a scan found in a time range. endpoint_delivered_scan.sql describes the fields that it provides.

    `pruned_at` is the latest delivery that retention has deleted, or None if the endpoint has lost no job.
    """

    since: datetime
    pruned_at: datetime | None
    earliest: datetime | None
    skips_unsubscribed: bool
    redelivered_since: datetime | None
    failed: int

    @property
    def history_start(self) -> datetime | None:
        """The first whole second from which all delivered jobs are retained, or None if none has been deleted."""
        return self.pruned_at and self.pruned_at.replace(microsecond=0) + timedelta(seconds=1)

    @property
    def warnings(self) -> list[ResendWarning]:
        """The warnings about the selected range."""
        warnings = list[ResendWarning]()
        if self.pruned_at and self.since <= self.pruned_at:
            text = (
                f"the history is complete only from {format_time(self.history_start)}; retention has deleted earlier "
                "events, so they cannot be resent"
            )
            warnings.append(ResendWarning("incomplete_history", text))
        if self.skips_unsubscribed:
            text = "the endpoint no longer subscribes to the topics of some events; subscribe again to resend them"
            warnings.append(ResendWarning("unsubscribed", text))
        if self.redelivered_since:
            text = (
                "older events that were resent during this range are not included; if the backup lacks them, "
                f"start the range at {format_time(self.redelivered_since)}"
            )
            warnings.append(ResendWarning("resent_earlier", text))
        if self.failed:
            text = "some events in this range failed and were never delivered; resend the dead letters separately"
            warnings.append(ResendWarning("failed_events", text))
        return warnings
