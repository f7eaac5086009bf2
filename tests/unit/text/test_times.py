"""Parsing of the times that operators enter, and formatting of times in messages."""

from datetime import UTC, datetime, timedelta, timezone

import pytest

from relay.text.times import EARLIEST, LATEST, TimeRange, format_duration, parse_time


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("45s", timedelta(seconds=45)),
        ("30m", timedelta(minutes=30)),
        ("2h", timedelta(hours=2)),
        ("1h30m", timedelta(minutes=90)),
        ("7d", timedelta(days=7)),
        ("2026-01-31", datetime(2026, 1, 31, tzinfo=UTC)),
        ("2026-01-31T08:00Z", datetime(2026, 1, 31, 8, tzinfo=UTC)),
        ("2026-01-31T08:00+02:00", datetime(2026, 1, 31, 8, tzinfo=timezone(timedelta(hours=2)))),
    ],
)
def test_parse_time_accepts_iso_8601_or_an_age(text: str, meant: datetime | timedelta) -> None:
    assert parse_time(text) == meant


@pytest.mark.parametrize(
    ("text", "first"),
    [
        ("2026-01-31", "2026-01-31T00:00Z"),
        ("20260131", "2026-01-31T00:00Z"),
        ("2026-01-31Z", "2026-01-31T00:00Z"),
        ("2026-01-31+02:00", "2026-01-30T22:00Z"),
        ("2026-01-31-0500", "2026-01-31T05:00Z"),
    ],
)
def test_date_without_a_time_covers_the_whole_day(text: str, first: str) -> None:
    assert parse_time(text) == datetime.fromisoformat(first)
    assert parse_time(text, end=True) == datetime.fromisoformat(first) + timedelta(days=1, microseconds=-1)


@pytest.mark.parametrize("text", ["2026-01-31T00:00", "2026-01-31 00:00:00Z", "2h"])
def test_timestamp_or_age_parses_identically_as_a_range_start_or_end(text: str) -> None:
    assert parse_time(text, end=True) == parse_time(text)


def test_time_zone_offset_is_clamped_to_the_supported_date_range() -> None:
    assert (parse_time("0001-01-01+02:00"), parse_time("9999-12-31-05:00", end=True)) == (EARLIEST, LATEST)


def test_time_range_text_describes_open_closed_and_empty_ranges() -> None:
    first, second = datetime(2026, 1, 1, tzinfo=UTC), datetime(2026, 1, 2, tzinfo=UTC)
    assert TimeRange(first, None).text == "since 2026-01-01 00:00:00Z"
    assert TimeRange(None, first).text == "until 2026-01-01 00:00:00Z"
    assert TimeRange(first, second).text == "from 2026-01-01 00:00:00Z to 2026-01-02 00:00:00Z"
    assert TimeRange(second, first).text.endswith("which is empty: it ends before it begins")


@pytest.mark.parametrize("text", ["", "soon", "-2h", "2", "1e3s", "2026-13-01", "2026-W05", "999999d", "9" * 12 + "w"])
def test_invalid_time_is_rejected_with_a_message(text: str) -> None:
    with pytest.raises(ValueError, match=r"neither a time|days ago"):
        parse_time(text)


@pytest.mark.parametrize(
    ("seconds", "text"), [(0.4, "0 s"), (59.6, "1 min"), (61, "1 min 1 s"), (3600, "1 h"), (180_000, "2 d 2 h")]
)
def test_duration_is_formatted_with_its_two_largest_units(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text
