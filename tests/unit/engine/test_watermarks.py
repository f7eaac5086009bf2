"""Watermarks: the index position at which a scan resumes, and how often a full scan runs instead."""

from hypothesis import given
from hypothesis import strategies as st

from relay.engine.vacuum.positions import FullScanSchedule, advance_watermark, resume_position
from relay.model.watermarks import TransactionSnapshot, Watermark

MARK = Watermark(at_s=100.0, era="one", position=50, open={"old": 10, "unknown": None})
BOTH = {"old": False, "unknown": False}


def test_open_transaction_does_not_hold_back_the_watermark() -> None:
    assert resume_position(MARK, TransactionSnapshot(101.0, "one", BOTH)) == 50


def test_scan_resumes_from_the_start_position_of_a_transaction_that_has_ended() -> None:
    assert resume_position(MARK, TransactionSnapshot(101.0, "one", {"unknown": False})) == 10
    assert resume_position(MARK, TransactionSnapshot(101.0, "one", {"old": False})) is None


def test_watermark_is_invalid_if_its_epoch_changes_or_it_expires_or_the_clock_steps_back() -> None:
    cases = [
        TransactionSnapshot(101.0, "two", BOTH),
        TransactionSnapshot(101.0, None, BOTH),
        TransactionSnapshot(1000.0, "one", BOTH),
        TransactionSnapshot(99.0, "one", BOTH),
    ]
    assert [resume_position(MARK, sessions) for sessions in cases] == [None] * 4


@given(st.lists(st.tuples(st.sampled_from(["begin", "prepare", "commit", "read"]), st.integers(0, 3)), max_size=60))
def test_resume_position_never_skips_a_committed_job(steps: list[tuple[str, int]]) -> None:
    # Maps each session to its transaction's name and start time. The start time is also the `run_at` of its job.
    open_: dict[int, tuple[str, int]] = {}
    unread: list[int] = []
    mark = None
    for now, (step, session) in enumerate([("read", 0), *steps, ("read", 0)]):
        if step == "begin":
            open_.setdefault(session, (f"open {now}", now))
        elif step == "prepare" and session in open_:
            open_[session] = f"prepared {open_[session][1]}", open_[session][1]
        elif step == "commit" and session in open_:
            unread.append(open_.pop(session)[1])
        elif step == "read":
            sessions = TransactionSnapshot(
                now, "one", {name: name.startswith("prepared") for name, _ in open_.values()}
            )
            since = resume_position(mark, sessions)
            assert mark is None or (since is not None and all(since <= run_at for run_at in unread))
            mark, unread = advance_watermark(mark, sessions, now), []


def test_full_scans_use_at_most_half_a_percent_of_the_time_and_run_at_least_60_s_apart() -> None:
    passes = FullScanSchedule()
    assert passes.is_due(0.0)
    passes.record(0.0, took_s=0.01)
    assert (passes.is_due(59.0), passes.is_due(60.0)) == (False, True)
    passes.record(0.0, took_s=5.0)
    passes.record(0.0, took_s=5.0)
    assert (passes.is_due(999.0), passes.is_due(1000.0)) == (False, True)


def test_single_slow_full_scan_does_not_delay_the_next_full_scan() -> None:
    passes = FullScanSchedule()
    passes.record(0.0, took_s=0.01)
    passes.record(0.0, took_s=30.0)
    assert passes.is_due(60.0)
