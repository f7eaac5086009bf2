"""From where a reader continues."""

from hypothesis import given
from hypothesis import strategies as st

from relay.engine.vacuum.positions import FullScanSchedule, advance_watermark, resume_position
from relay.model.watermarks import TransactionSnapshot, Watermark

MARK = Watermark(at_s=100.0, era="one", position=50, open={"old": 10, "unknown": None})
BOTH = {"old": False, "unknown": False}


def test_an_open_transaction_does_not_hold_the_mark_back() -> None:
    assert resume_position(MARK, TransactionSnapshot(101.0, "one", BOTH)) == 50


def test_a_reader_goes_back_to_where_an_ended_transaction_began() -> None:
    assert resume_position(MARK, TransactionSnapshot(101.0, "one", {"unknown": False})) == 10
    assert resume_position(MARK, TransactionSnapshot(101.0, "one", {"old": False})) is None


def test_a_mark_ends_with_its_era_with_its_age_and_when_the_clock_is_set_back() -> None:
    cases = [
        TransactionSnapshot(101.0, "two", BOTH),
        TransactionSnapshot(101.0, None, BOTH),
        TransactionSnapshot(1000.0, "one", BOTH),
        TransactionSnapshot(99.0, "one", BOTH),
    ]
    assert [resume_position(MARK, sessions) for sessions in cases] == [None] * 4


@given(st.lists(st.tuples(st.sampled_from(["begin", "prepare", "commit", "read"]), st.integers(0, 3)), max_size=60))
def test_every_commit_is_behind_the_start_of_the_next_read(steps: list[tuple[str, int]]) -> None:
    # For each session: the name of its transaction, and the time at which it began, which is the `run_at` of its job.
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


def test_full_passes_take_half_a_percent_of_the_time_and_are_a_minute_apart() -> None:
    passes = FullScanSchedule()
    assert passes.is_due(0.0)
    passes.record(0.0, took_s=0.01)
    assert (passes.is_due(59.0), passes.is_due(60.0)) == (False, True)
    passes.record(0.0, took_s=5.0)
    passes.record(0.0, took_s=5.0)
    assert (passes.is_due(999.0), passes.is_due(1000.0)) == (False, True)


def test_one_full_pass_that_stalls_does_not_delay_the_next() -> None:
    passes = FullScanSchedule()
    passes.record(0.0, took_s=0.01)
    passes.record(0.0, took_s=30.0)
    assert passes.is_due(60.0)
