"""The progress display of long-running CLI commands."""

import sys

import pytest

from relay.cli.progress import ProgressDisplay


def progress_output(capsys: pytest.CaptureFixture[str], seconds: int, total: int | None) -> str:
    """Simulates a command that processes 1,000 jobs per second, and returns its standard error."""
    with ProgressDisplay(clock=map(float, range(seconds + 1)).__next__) as progress:
        for second in range(1, seconds + 1):
            progress("jobs redriven", 1_000 * second, total)
    written = capsys.readouterr()
    assert not written.out
    return written.err


def test_command_shorter_than_5_s_prints_no_progress(capsys: pytest.CaptureFixture[str]) -> None:
    assert not progress_output(capsys, 4, 4_000)


def test_progress_is_printed_every_5_s_without_a_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    assert progress_output(capsys, 12, 30_000).splitlines() == [
        "relay: 5,000 of 30,000 jobs redriven, about 25 s left",
        "relay: 10,000 of 30,000 jobs redriven, about 20 s left",
    ]


@pytest.mark.parametrize("total", [None, 100], ids=["unknown", "underestimated"])
def test_progress_shows_only_the_count_if_the_total_is_unknown_or_too_low(
    capsys: pytest.CaptureFixture[str], total: int | None
) -> None:
    assert progress_output(capsys, 5, total) == "relay: 5,000 jobs redriven\n"


@pytest.mark.parametrize(("total", "position"), [(30_000, "3000/30000"), (None, "3000")])
def test_progress_bar_is_shown_on_a_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, total: int | None, position: str
) -> None:
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    last = progress_output(capsys, 3, total).split("\r")[-1]
    assert "jobs redriven  [" in last
    assert position in last
    assert last.endswith("\n")
