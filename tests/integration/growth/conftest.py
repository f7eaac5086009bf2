"""Provides two datasets, one ten times as large as the other, and runs the growth test cases on both."""

import contextlib
import os
from collections.abc import Iterator

import pytest
from anyio.from_thread import start_blocking_portal

from tests.integration.growth import caps, incident
from tests.integration.growth.runs import Runs, select_cases
from tests.support.receiver import Receiver
from tests.support.scenario import Length


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "case" in metafunc.fixturenames:
        metafunc.parametrize("case", select_cases(Length(metafunc.config.getoption("length"))), ids=str)


@pytest.fixture(scope="module")
def runs(postgres, template, sandbox, tmp_path_factory, length) -> Iterator[Runs]:
    """Runs cases on both datasets. RELAY_TEST_GROWTH overrides the number of jobs per part in the small dataset."""
    n = int(os.environ.get("RELAY_TEST_GROWTH") or length(incident.MIN_PART_SIZE, 10 * incident.MIN_PART_SIZE))
    with (
        start_blocking_portal() as loop,
        loop.wrap_async_context_manager(Receiver()) as receiver,
        caps.lower_caps(n),
        contextlib.closing(Runs(select_cases(length), postgres, sandbox, tmp_path_factory, loop, receiver)) as found,
    ):
        found.build(template, n)
        yield found
