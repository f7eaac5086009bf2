"""A long command shows how far it has come, and a short one says nothing."""

import sys

import pytest

from relay.cli.progress import ProgressDisplay


def shown(capsys: pytest.CaptureFixture[str], seconds: int, total: int | None) -> str:
    """Returns the standard error of work that does 1,000 jobs a second."""
    with ProgressDisplay(clock=map(float, range(seconds + 1)).__next__) as progress:
        for second in range(1, seconds + 1):
            progress("jobs redriven", 1_000 * second, total)
    written = capsys.readouterr()
    assert not written.out
    return written.err


def test_a_short_command_says_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    assert not shown(capsys, 4, 4_000)


def test_without_a_terminal_a_line_comes_now_and_then(capsys: pytest.CaptureFixture[str]) -> None:
    assert shown(capsys, 12, 30_000).splitlines() == [
        "relay: 5,000 of 30,000 jobs redriven, about 25 s left",
        "relay: 10,000 of 30,000 jobs redriven, about 20 s left",
    ]


@pytest.mark.parametrize("total", [None, 100], ids=["unknown", "underestimated"])
def test_without_a_usable_total_a_line_has_only_the_count(
    capsys: pytest.CaptureFixture[str], total: int | None
) -> None:
    assert shown(capsys, 5, total) == "relay: 5,000 jobs redriven\n"


@pytest.mark.parametrize(("total", "position"), [(30_000, "3000/30000"), (None, "3000")])
def test_a_terminal_gets_a_bar(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, total: int | None, position: str
) -> None:
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    last = shown(capsys, 3, total).split("\r")[-1]
    assert "jobs redriven  [" in last
    assert position in last
    assert last.endswith("\n")
