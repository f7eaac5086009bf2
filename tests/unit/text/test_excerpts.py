"""One-line previews of response bodies."""

import pytest

from relay.text.excerpts import excerpt


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ('{\r\n\t"ok": 1\n}\n', '{ "ok": 1 }'),
        ("x" * 16, "x" * 16),
        ("x" * 17, "x" * 15 + "…"),
        ("\x1b[2J\u202e", r"\x1b[2J\u202e"),
        (" \n", ""),
    ],
)
def test_excerpt_is_one_short_line_without_control_characters(text, shown):
    assert excerpt(text, 16) == shown
