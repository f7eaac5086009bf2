"""How counts appear in messages."""

import pytest

from relay.text.counts import pluralize


@pytest.mark.parametrize(
    ("number", "text"), [(0, "0 jobs"), (1, "1 job"), (2, "2 jobs"), (1_000, "1,000 jobs"), (200, "200+ jobs")]
)
def test_only_a_count_of_one_is_singular(number: int, text: str) -> None:
    assert pluralize(number, "job", cap=200 if number == 200 else None) == text


def test_capped_count_of_one_is_plural() -> None:
    assert pluralize(1, "job", cap=1) == "1+ jobs"


def test_noun_can_have_an_irregular_plural() -> None:
    assert [pluralize(number, "entity", "entities") for number in (1, 2)] == ["1 entity", "2 entities"]
