"""Tracks a submitted form, so that it is never repeated by accident, and its input is never lost.

The guards of the dashboard and the portal apply these rules to every form, so a handler needs no code for them:

- A cookie lists the submissions that the browser has made. If the browser sends one again, as it does to reload a
  result, the handler is not called. Any replica can read the cookie.
- An error page says whether the form was saved, shows the input, and has a button that submits it again. The page needs
  no database; see `ui/submission.html`.
- `static/forms.js` keeps a result in the browser's history, so that Reload and Back show it without a POST request.
"""

import contextlib
import hashlib
import json
import re
import time
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Literal

from relay.web.ui.rejected_form import REJECTION_STATUSES

#: The hidden field with the CSRF token.
FORM_TOKEN = "form_token"  # noqa: S105 - a field name, not a secret
#: The hidden field that distinguishes a form from the same form on a page that was opened earlier or later.
FORM_ID = "form_id"
#: This cookie must outlive the session. Otherwise, reloading an old result would report that nothing was saved.
SUBMITTED_COOKIE = "relay_submitted"
MAX_REMEMBERED = 20
#: The labels of the fields that an error page displays. The page's form submits all other fields too.
FIELD_LABELS = {
    "url": "URL",
    "description": "Description",
    "topics": "Topics",
    "filter": "Filter",
    "on_dead": "When an event runs out of attempts",
    "headers": "Custom headers",
    "since": "Since (UTC)",
    "for": "Duration",
    "why": "Reason",
}
_FORM_ID = re.compile("[0-9a-f]{16}")
_ENTRY = re.compile("[0-9a-f]{24}")

#: `not_started`: the handler was not called. `repeated` and `too_old`: it was not called, because the form was or may
#: have been submitted before. `started`: it was called, so an error may have followed a change. `rejected`: it changed
#: nothing, and responded with the form or a question.
Stage = Literal["not_started", "repeated", "too_old", "started", "rejected"]


def new_form_id() -> str:
    """Returns an id that sorts by time. A difference between the replicas' clocks cannot cause a repeat."""
    return f"{time.time_ns():016x}"


@dataclass(slots=True)
class Submission:
    """A form that was posted to the URL `action` from a page on the same origin. Its CSRF token is not verified.

    `cookie` is the request's SUBMITTED_COOKIE.
    """

    action: str
    fields: Sequence[tuple[str, str]] = field(repr=False)
    cookie: str = ""
    stage: Stage = field(default="not_started", init=False)

    def __post_init__(self) -> None:
        if not self._id:
            return
        earlier = self._earlier_entries()
        if self._entry(had_result=True) in earlier or self._entry(had_result=False) in earlier:
            self.stage = "repeated"
        elif len(earlier) >= MAX_REMEMBERED and self._id < earlier[0]:
            self.stage = "too_old"

    @property
    def is_repeat(self) -> bool:
        """Whether the user must confirm the form again before its handler is called."""
        return self.stage in {"repeated", "too_old"}

    @property
    def failed_before(self) -> bool:
        """Whether this repeats a submission that ended with an error page."""
        return self._entry(had_result=False) in self._earlier_entries()

    @property
    def typed(self) -> dict[str, str]:
        """The user's input, by field name."""
        values = {name: ", ".join(value for key, value in self.fields if key == name) for name in FIELD_LABELS}
        return {name: value for name, value in values.items() if value}

    @property
    def form_token(self) -> str:
        """The submitted CSRF token."""
        return dict(self.fields).get(FORM_TOKEN, "")

    def retry_fields(self, form_token: str) -> list[tuple[str, str]]:
        """Returns the fields of a form that submits the same input again.

        A submission that never started keeps its id, so that it takes effect once even if its page is reloaded too.
        """
        form_id = dict(self.fields).get(FORM_ID, "") if self.stage == "not_started" else new_form_id()
        return [(FORM_TOKEN, form_token), (FORM_ID, form_id), *self._input()]

    def handler_returned(self, status: int) -> None:
        """Notes the status of the handler's response. A rejected form is not used up, so a reload shows it again."""
        if status in REJECTION_STATUSES:
            self.stage = "rejected"

    def updated_cookie(self, status: int) -> str | None:
        """Returns the value of SUBMITTED_COOKIE for a response with this status, or None if it does not change.

        A redirect needs none, because a reload requests its target. Changing a cookie would also evict the form from
        the browser's back/forward cache, so that Back would show it without its input.
        """
        if self.stage != "started" or status == 303 or not self._id:
            return None
        return ".".join(sorted([*self._earlier_entries(), self._entry(had_result=status == 200)])[-MAX_REMEMBERED:])

    @property
    def _id(self) -> str:
        return form_id if _FORM_ID.fullmatch(form_id := dict(self.fields).get(FORM_ID, "")) else ""

    def _input(self) -> list[tuple[str, str]]:
        return [(name, value) for name, value in self.fields if name not in {FORM_TOKEN, FORM_ID}]

    def _entry(self, *, had_result: bool) -> str:
        """Identifies the submission. A result uses up its form, but a failed form can be submitted with other input."""
        content = [self.action, None if had_result else sorted(self._input())]
        return self._id + hashlib.sha256(json.dumps(content).encode()).hexdigest()[:8]

    def _earlier_entries(self) -> list[str]:
        return sorted(filter(_ENTRY.fullmatch, self.cookie.split(".")))


#: The form that the current request submitted, or None.
CURRENT_SUBMISSION = ContextVar[Submission | None]("submission", default=None)


@contextlib.contextmanager
def submission_scope() -> Iterator[None]:
    """Limits CURRENT_SUBMISSION to one request. The connection's next request may inherit this request's context."""
    token = CURRENT_SUBMISSION.set(None)
    try:
        yield
    finally:
        CURRENT_SUBMISSION.reset(token)


def is_result(status: int) -> bool:
    """Whether a page with this status shows the result of a submitted form."""
    submission = CURRENT_SUBMISSION.get()
    return status == 200 and submission is not None and submission.stage == "started"
