"""What is known to grow. Each entry is a fault of the relay, and the test fails once it no longer shows."""

import re
from typing import NamedTuple

from tests.integration.growth.cases import Case
from tests.integration.growth.comparison import TOTAL, Growth


class KnownIssue(NamedTuple):
    """`what` grows in the cases whose names match `cases`. It is a statement, or TOTAL."""

    what: str
    cases: str
    cause: str


KNOWN_ISSUES = [
    KnownIssue(
        TOTAL, r"admin POST /replays$", "The start counts the whole range in one request, to find refused entities."
    ),
]


def find_known_issue(case: Case, growth: Growth) -> KnownIssue | None:
    return next((each for each in KNOWN_ISSUES if each.what == growth.what and re.search(each.cases, str(case))), None)
