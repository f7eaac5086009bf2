"""The result of one check."""

from dataclasses import dataclass, field
from typing import Literal

from relay.model.finding import Finding


@dataclass(frozen=True, slots=True)
class CheckResult:
    """A sentence that says what was found and what to do about it. `findings` are those that it reports, if any."""

    subject: str
    level: Literal["ok", "warning", "fault"]
    sentence: str
    # Equal sentences about several databases are printed once, although their findings began at different times.
    findings: tuple[Finding, ...] = field(default=(), compare=False)
