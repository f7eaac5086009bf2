"""Which rows the next claim for a destination reads. A *marked* claim is one while vacuum is held back."""

from datetime import UTC, datetime, timedelta

import pytest

from relay.engine.claim.search import MAX_BATCH_SIZE, RangeSearch
from relay.model.claim import START, Capacity, ClaimRange, Cursor, FirstDue, ScannedRange
from relay.text.times import EARLIEST

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CAPACITY = Capacity(8, 4)
SHORTLY_BEFORE = Cursor(NOW - timedelta(seconds=0.1))
LONG_BEFORE = Cursor(NOW - timedelta(seconds=2))


def next_range(search: RangeSearch, priority: int, *, skips_dead: bool = True) -> ClaimRange:
    """The next range of this priority's first attempts."""
    ranges = search.next_ranges("shop", CAPACITY, 1 << 20, skip_dead_tuples=skips_dead)
    [only] = [each for each in ranges if each.priority == priority and not each.retries]
    return only


def record(search: RangeSearch, rows: int, *, full: bool = True, at: datetime = NOW) -> bool:
    """Records a claim that read this many first attempts of priority 1, the last of them due at this time."""
    return search.record([ScannedRange("shop", 1, rows, Cursor(at, 7))], CAPACITY, full=full, retries_full=False)


def include(search: RangeSearch, before: Cursor) -> None:
    """Reports a due row of priority 1 behind this place, as the poller does."""
    search.on_polled(FirstDue("shop", 1, retries=False, before=before), 0.0)


def test_a_claim_reads_one_row_of_each_range_per_free_slot() -> None:
    ranges = RangeSearch().next_ranges("shop", CAPACITY, 1 << 20, skip_dead_tuples=False)
    assert [(each.priority, each.retries, each.batch_size) for each in ranges] == [
        (priority, retries, 4 if retries else 8) for priority in range(4) for retries in (False, True)
    ]


def test_only_the_first_claim_of_a_loaded_endpoint_searches_a_single_range() -> None:
    search = RangeSearch()
    search.default_range_only = True
    first, second = (search.next_ranges("ep.1", CAPACITY, 1 << 20, skip_dead_tuples=False) for _ in range(2))
    assert ([(each.priority, each.retries) for each in first], len(second)) == ([(1, False)], 8)


def test_no_retries_are_read_while_none_may_start() -> None:
    assert not any(
        each.retries for each in RangeSearch().next_ranges("shop", Capacity(8, 0), 1 << 20, skip_dead_tuples=False)
    )


def test_marked_claims_start_shortly_before_the_last_row_read() -> None:
    search = RangeSearch()
    record(search, 8)
    assert next_range(search, 1).after == SHORTLY_BEFORE
    assert next_range(search, 2).after == next_range(search, 1, skips_dead=False).after == START


def marked_starts(*, claims: int, every_s: float) -> list[Cursor]:
    """Where marked claims start that follow each other at this interval."""
    search, starts = RangeSearch(), []
    record(search, 8)
    for number in range(1, claims + 1):
        search.begin(number * every_s, restart_s=30.0)
        starts.append(next_range(search, 1).after)
    return starts


def test_four_marked_claims_a_second_start_2_s_before_that_row() -> None:
    assert marked_starts(claims=64, every_s=1 / 64) == [*[SHORTLY_BEFORE] * 15, LONG_BEFORE] * 4


def test_rare_marked_claims_all_start_2_s_before_that_row() -> None:
    assert marked_starts(claims=3, every_s=1.0) == [LONG_BEFORE] * 3


def test_a_search_with_more_rows_continues_twice_as_wide() -> None:
    search = RangeSearch()
    widths: list[int] = []
    while len(widths) < 12:
        assert record(search, MAX_BATCH_SIZE, full=False)
        continued = next_range(search, 1, skips_dead=False)
        assert continued.after == Cursor(NOW, 7)
        widths.append(continued.batch_size)
    assert widths == [min(MAX_BATCH_SIZE, 16 << n) for n in range(12)]
    assert not record(search, 1, full=False)
    assert next_range(search, 1).batch_size == 8


def test_a_search_that_continues_reads_the_other_ranges_in_every_eighth_claim() -> None:
    search, ranges = RangeSearch(), []
    for _ in range(16):
        record(search, MAX_BATCH_SIZE, full=False)
        ranges.append(len(search.next_ranges("shop", CAPACITY, 1 << 20, skip_dead_tuples=False)))
    assert ranges == [*[1] * 7, 8] * 2


@pytest.mark.parametrize("full", [True, False])
def test_a_search_ends_when_no_slot_is_free_or_no_row_is_left(*, full: bool) -> None:
    assert not record(RangeSearch(), 8 if full else 7, full=full)


def test_a_claim_under_way_keeps_the_row_found_by_the_poller() -> None:
    search = RangeSearch()
    record(search, 8)
    late = Cursor(NOW - timedelta(minutes=1), 3)
    next_range(search, 1)
    include(search, late)
    record(search, 8)
    assert next_range(search, 1).after == late
    record(search, 8)
    assert next_range(search, 1).after == SHORTLY_BEFORE


def test_a_restart_waits_for_the_end_of_a_search_that_continues() -> None:
    search = RangeSearch()
    assert record(search, 8, full=False)
    search.begin(1.0, restart_s=1.0)
    assert next_range(search, 1).after == Cursor(NOW, 7)
    record(search, 1, full=False)
    assert next_range(search, 1).after == START


def test_marked_claims_do_not_pass_the_rows_that_a_more_urgent_range_left_no_slot() -> None:
    search = RangeSearch()
    include(search, LONG_BEFORE)
    for _ in range(8):
        assert next_range(search, 1).after == LONG_BEFORE
        scanned = [ScannedRange("shop", priority, 8, Cursor(NOW, 7)) for priority in (0, 1)]
        search.record(scanned, CAPACITY, full=True, retries_full=False)
    assert next_range(search, 1).after == SHORTLY_BEFORE


def test_a_row_that_the_next_claim_reads_anyway_changes_nothing() -> None:
    search = RangeSearch()
    record(search, 4, full=False)
    include(search, Cursor(NOW, 3))
    assert next_range(search, 1).after == SHORTLY_BEFORE


def test_marked_claims_from_a_backlog_start_no_earlier_than_the_pollers_row() -> None:
    search = RangeSearch()
    record(search, 8)
    include(search, Cursor(NOW, 3))
    assert [next_range(search, 1).after for _ in range(2)] == [Cursor(NOW, 3)] * 2


def test_the_first_marked_claim_starts_at_the_pollers_row() -> None:
    search = RangeSearch()
    include(search, Cursor(NOW, 3))
    assert next_range(search, 1).after == Cursor(NOW, 3)


def test_a_row_from_before_the_year_1_does_not_end_the_search() -> None:
    search = RangeSearch()
    record(search, 8, at=EARLIEST)
    assert next_range(search, 1).after == START


def with_backlog() -> RangeSearch:
    """A search whose last claim left jobs of priority 1, the first of which the scout has found."""
    search = RangeSearch()
    record(search, 8)
    include(search, Cursor(NOW, 3))
    return search


def test_claims_from_a_backlog_start_at_the_pollers_row() -> None:
    search = with_backlog()
    for _ in range(3):
        assert next_range(search, 1, skips_dead=False).after == Cursor(NOW, 3)
        assert not record(search, 8)


def test_a_claim_after_a_pause_reads_a_backlog_from_its_start() -> None:
    search = with_backlog()
    starts = []
    for now_s in (0.09, 0.18, 0.29):
        search.begin(now_s, restart_s=1.0)
        starts.append(next_range(search, 1, skips_dead=False).after)
    assert starts == [Cursor(NOW, 3), Cursor(NOW, 3), START]


def test_the_poller_moves_the_start_of_a_backlog_back() -> None:
    search = with_backlog()
    include(search, SHORTLY_BEFORE)
    assert next_range(search, 1, skips_dead=False).after == SHORTLY_BEFORE


def test_a_range_without_a_backlog_is_read_from_its_start() -> None:
    search = with_backlog()
    record(search, 7)
    include(search, Cursor(NOW, 5))
    assert next_range(search, 1, skips_dead=False).after == START


@pytest.mark.parametrize("rows", [7, 8])
def test_one_claim_from_the_start_follows_a_backlog(rows: int) -> None:
    search = with_backlog()
    assert record(search, rows, full=False)
    assert [each.after for each in search.next_ranges("shop", CAPACITY, 1 << 20, skip_dead_tuples=False)] == [START] * 8
    assert not record(search, 1, full=False)
