"""The result of one check."""

from dataclasses import dataclass, field
from typing import Literal

from relay.model.finding import Finding

type Level = Literal["ok", "warning", "fault"]
#: The level and message of a result whose subject the caller supplies.
type Problem = tuple[Level, str]


@dataclass(frozen=True, slots=True)
class CheckResult:
    """One line of `relay check` output.

    `sentence` is the message: what was found and what to do about it. The level "fault" is an error that makes the
    command exit with status 1. It includes any setting that makes every job of a topic unsendable, but not an outage or
    a pause. `findings` lists the findings that this result reports, if any.
    """

    subject: str
    level: Level
    sentence: str
    # Excluded from comparison, so that identical messages from several databases are printed once even if their
    # findings began at different times.
    findings: tuple[Finding, ...] = field(default=(), compare=False)
