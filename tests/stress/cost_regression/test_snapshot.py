"""The snapshot of a large table survives kills, and needs about as much memory as that of a small one."""

import pytest

from benchmarks.catalog import Figures
from benchmarks.produce import snapshot
from relay.operator.captures.snapshot import DEFAULT_MAX_BACKLOG
from tests.support.scenario import Length

GROWTH = 1.2


@pytest.fixture(scope="module")
async def figures(length: Length) -> Figures:
    return await snapshot.measure(rows=length(50_000, 1_000_000))


def test_each_row_has_one_job(figures: Figures) -> None:
    assert (figures["missing"], figures["repeated"]) == (0, 0)


def test_the_memory_of_the_command_is_bounded(figures: Figures) -> None:
    assert 0 < figures["command_mib"] <= GROWTH * figures["command_mib_for_1000_rows"]


def test_the_memory_of_its_session_is_bounded(figures: Figures) -> None:
    # A session has a few MiB, and two steps do not fill its caches.
    assert 0 < figures["session_mib"] <= GROWTH * figures["session_mib_for_1000_rows"] + 4


def test_the_backlog_is_bounded(figures: Figures) -> None:
    # A replica returns claimed jobs that it cannot start, so those can come on top.
    assert figures["highest_backlog"] <= GROWTH * DEFAULT_MAX_BACKLOG
