"""Decides how a pause or resume changes a destination's pauses in one database, without ending someone else's.

A destination can have two pauses at once: the database's own pause, and one for all databases. The longer one is in
effect, and the other is *covered*. A command for all databases changes only the pause for all databases, and never
shortens it. A command that names the database can change both.
"""

import re
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, NamedTuple, Self

from relay.text.times import format_time

#: `own`: an operator named the database. `shared`: set for all databases. `automatic`: set by a replica, such as after
#: a 410 response.
Scope = Literal["own", "shared", "automatic"]
_END_TIME = re.compile(r" \(until [^()]*\)$")


@dataclass(frozen=True, slots=True)
class Pause:
    """A pause that lasts until `until`, or indefinitely if that is None."""

    why: str
    until: datetime | None
    scope: Scope

    @classmethod
    def from_text(cls, text: str, until: datetime | None, scope: Scope) -> Self:
        """Returns the pause that was stored as `text`."""
        return cls(_END_TIME.sub("", text) if until else text, until, scope)

    @property
    def text(self) -> str:
        """The reason followed by the end time, as it is stored and displayed."""
        return f"{self.why} (until {format_time(self.until)})" if self.until else self.why

    def outlasts(self, other: Pause) -> bool:
        """Whether this pause ends later than `other`."""
        return other.until is not None and (self.until is None or self.until > other.until)


class Pauses(NamedTuple):
    """The pause that is in effect, and the one that it covers. If both exist, exactly one has the scope `own`."""

    current: Pause | None = None
    covered: Pause | None = None

    @property
    def own(self) -> Pause | None:
        """The database's own pause."""
        return next((each for each in self if each and each.scope == "own"), None)

    @property
    def common(self) -> Pause | None:
        """The shared or automatic pause, which a resume of all databases ends."""
        return next((each for each in self if each and each.scope != "own"), None)

    def without_current(self) -> Pauses:
        """Returns the pauses after the user has confirmed that the current one may end."""
        return Pauses(self.covered)


def after_pause(before: Pauses, new: Pause) -> Pauses:
    """Returns the pauses after `new` is set. It has taken effect if it is the `current` one."""
    own, common = before.own, before.common
    if new.scope == "own":
        # Keep a shared pause that is not being shortened, because databases that join later adopt it.
        return Pauses(new, common if common and common.scope == "shared" and not common.outlasts(new) else None)
    longest = common if common and common.outlasts(new) else new
    return Pauses(own, longest) if own and not longest.outlasts(own) else Pauses(longest, own)


def after_resume_all(before: Pauses) -> Pauses:
    """Returns the pauses after the destination is resumed in all databases."""
    return Pauses(before.own)
