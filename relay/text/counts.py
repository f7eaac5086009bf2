"""Formats counts, numbers and lists of names for messages."""

from collections.abc import Mapping, Sequence
from decimal import Decimal


def pluralize(number: int, noun: str, plural: str = "", *, cap: int | None = None) -> str:
    """Returns `1 job`, `2,000 jobs`, or `200+ jobs` for a count that stopped at a cap of 200.

    `plural` is for nouns that do not take an s.
    """
    more = "+" if cap is not None and number >= cap else ""
    return f"{number:,}{more} {noun if number == 1 and not more else plural or f'{noun}s'}"


def join_names(names: Sequence[str], limit: int = 10) -> str:
    """Joins names with commas. Names beyond `limit` are summarized, as in `north, south and 190 more`."""
    return ", ".join(names[:limit]) + (f" and {len(names) - limit:,} more" if names[limit:] else "")


def format_topics(topics: Sequence[str]) -> str:
    """Returns `the topic order.paid`, or `the topics a, b, c and 2 more`."""
    return f"the topic{'s' * (len(topics) > 1)} {join_names(topics, limit=3)}"


def format_counts(counts: Mapping[str, int]) -> str:
    """Returns counts as `billing 2, search 1`."""
    return ", ".join(f"{name} {count}" for name, count in sorted(counts.items()))


def exact_number(number: float) -> str:
    """Returns a configured number without rounding or an exponent, such as `2`, `0.25` or `1,234,567.5`."""
    # 15 significant digits preserve the configured value and drop floating-point noise.
    return f"{Decimal(f'{number:.15g}'):,f}"
