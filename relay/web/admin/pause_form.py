"""The form that pauses a destination or edits its pause."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from starlette.exceptions import HTTPException

from relay.database.connection.pool import Database
from relay.operator.destinations.pause_store import load_pauses
from relay.text.times import format_time, parse_time
from relay.web.admin.params import get_duration_s
from relay.web.ui import stale_form

_LABELS = {"why": "reason", "for": "end time"}


@dataclass(frozen=True, slots=True)
class Pause:
    """A destination's pause at the database's time `now`. `why` is None if the destination is not paused."""

    why: str | None
    until: datetime | None
    now: datetime

    @property
    def fields(self) -> dict[str, str]:
        """The initial values of the form."""
        return {"why": self.why or "", "for": format_time(self.until) if self.until else ""}

    def merge_into(self, form: dict[str, str]) -> bool:
        """Replaces the fields that the user did not edit with their current values. Returns whether to save the form.

        Raises HTTPException 409 if saving would undo someone else's change.
        """
        shown = form.get("shown", "")
        edited, conflicts = stale_form.compare(shown, {name: form.get(name, "") for name in _LABELS}, self.fields)
        if self.why is None:
            if stale_form.changed_since(shown, self.fields):
                raise HTTPException(409, "the pause ended after you opened this form; submit it again to pause again")
            return True
        form.update({name: value for name, value in self.fields.items() if name not in edited})
        if conflicts:
            changed = " and ".join(label for name, label in _LABELS.items() if name in conflicts)
            raise HTTPException(
                409, f"someone else set the {changed} after you opened this form; submit it again to use yours"
            )
        return bool(edited)

    def duration_s(self, form: Mapping[str, str]) -> float | None:
        """Parses the field `for`, a duration or an end time, into seconds from now. Returns None if it is empty."""
        try:
            end = parse_time(form.get("for", ""))
        except ValueError:
            end = None
        if not isinstance(end, datetime):
            return get_duration_s(form, "for")
        if end <= self.now or end.year > self.now.year + 25:
            raise HTTPException(400, f"for: {format_time(end)} is not within the next 25 years")
        return (end - self.now).total_seconds()


async def load_pause(database: Database, destination: str) -> Pause:
    """Returns the destination's current pause."""
    (current, _), now, _ = await load_pauses(database, destination)
    return Pause(current.why, current.until, now) if current else Pause(None, None, now)
