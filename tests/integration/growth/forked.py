"""Lowers the caps in a forked replica or command, and logs each of its statement executions to a file."""

import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path

from tests.integration.growth import caps, meter

#: The environment variable that contains the arguments of `_recorded`, as JSON.
ARGUMENTS = "TESTS_GROWTH"


def recorded() -> contextlib.AbstractContextManager[None]:
    return _recorded(**json.loads(os.environ[ARGUMENTS]))


@contextlib.contextmanager
def _recorded(file: str, n: int, statements: list[str], relations: str) -> Iterator[None]:
    with (
        Path(file).open("a", buffering=1) as lines,
        caps.lower_caps(n),
        meter.metered(statements, relations, lambda execution: lines.write(json.dumps(execution) + "\n")),
    ):
        yield
