"""The result of one check."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Verdict:
    """A sentence that says what was found and what to do about it."""

    subject: str
    level: Literal["ok", "warning", "fault"]
    sentence: str
