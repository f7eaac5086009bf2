"""Known cases of excessive growth. Each entry is a bug in the relay, and must be removed once the bug is fixed."""

import re
from typing import NamedTuple

from tests.integration.growth.cases import Case
from tests.integration.growth.comparison import TOTAL, Growth


class KnownIssue(NamedTuple):
    """A statement (or `TOTAL`), named by `what`, whose cost grows in the cases that match the regex `cases`."""

    what: str
    cases: str
    cause: str


KNOWN_ISSUES = [
    KnownIssue(TOTAL, r"admin POST /replays$", "The start counts the whole range in one request."),
]


def find_known_issue(case: Case, growth: Growth) -> KnownIssue | None:
    return next((each for each in KNOWN_ISSUES if each.what == growth.what and re.search(each.cases, str(case))), None)
