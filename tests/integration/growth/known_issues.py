"""What is known to grow. Each entry is a fault of the relay, and the test fails once it no longer shows."""

import re
from typing import NamedTuple

from tests.integration.growth.cases import Case
from tests.integration.growth.comparison import IN_ALL, Growth


class Fault(NamedTuple):
    """`what` grows in the cases whose names match `cases`. It is a statement, or IN_ALL."""

    what: str
    cases: str
    cause: str


FAULTS = [
    Fault(
        IN_ALL, r"admin POST /replays$", "The start counts the whole range in one request, to find refused entities."
    ),
]


def fault_of(case: Case, growth: Growth) -> Fault | None:
    return next((each for each in FAULTS if each.what == growth.what and re.search(each.cases, str(case))), None)
