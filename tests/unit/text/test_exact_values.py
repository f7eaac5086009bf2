"""Configured values are shown without rounding."""

import pytest

from relay.text.counts import exact_number
from relay.text.times import exact_duration, parse_duration


@pytest.mark.parametrize("text", ["0 s", "0.5 ms", "250 ms", "2.5 s", "10 s", "1 min 0.1 s", "1 h 1 min 1 s", "30 d"])
def test_duration_is_shown_as_it_was_written(text):
    assert exact_duration(parse_duration(text)) == text


@pytest.mark.parametrize("text", ["0", "2", "100", "0.00001", "0.25", "1,234,567.5"])
def test_number_is_shown_as_it_was_written(text):
    assert exact_number(float(text.replace(",", ""))) == text
