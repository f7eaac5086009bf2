"""How far searches reach back."""

from relay.engine.claim.search import Lookback, LookbackWindow


def search(overlap: Lookback, now_s: float, *, force_long: bool = False) -> LookbackWindow:
    reach = overlap.next_window(now_s, force_long=force_long)
    overlap.record(reach)
    return reach


def test_a_short_overlap_starts_before_the_last_search_and_a_long_one_before_the_last_long_one() -> None:
    overlap = Lookback(long_every_s=2, now_s=100)
    assert [search(overlap, now_s).since_s for now_s in (101, 102, 103, 104)] == [99.9, 98, 101.9, 100]


def test_a_forced_long_overlap_postpones_the_next() -> None:
    overlap = Lookback(long_every_s=2, now_s=100)
    assert search(overlap, 101, force_long=True).overlap_s == 2
    assert [search(overlap, now_s).overlap_s for now_s in (102, 103)] == [0.1, 2]


def test_the_search_after_one_that_failed_covers_its_time() -> None:
    overlap = Lookback(long_every_s=2, now_s=100)
    failed = overlap.next_window(102)
    assert search(overlap, 103).since_s == failed.since_s == 98
