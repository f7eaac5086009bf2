"""`Lookback` decides how far back each scan starts, so that it overlaps with earlier scans."""

from relay.engine.claim.search import Lookback, LookbackWindow


def search(overlap: Lookback, now_s: float, *, force_long: bool = False) -> LookbackWindow:
    reach = overlap.next_window(now_s, force_long=force_long)
    overlap.record(reach)
    return reach


def test_short_and_long_lookbacks_overlap_the_last_scan_and_the_last_long_scan_respectively() -> None:
    overlap = Lookback(long_every_s=2, now_s=100)
    assert [search(overlap, now_s).since_s for now_s in (101, 102, 103, 104)] == [99.9, 98, 101.9, 100]


def test_forced_long_lookback_postpones_the_next_long_lookback() -> None:
    overlap = Lookback(long_every_s=2, now_s=100)
    assert search(overlap, 101, force_long=True).overlap_s == 2
    assert [search(overlap, now_s).overlap_s for now_s in (102, 103)] == [0.1, 2]


def test_scan_after_a_failed_scan_covers_the_failed_scans_time_range() -> None:
    overlap = Lookback(long_every_s=2, now_s=100)
    failed = overlap.next_window(102)
    assert search(overlap, 103).since_s == failed.since_s == 98
