"""How untrusted text is escaped in messages."""

import json

import pytest

from relay.text.escaping import printable_json


def test_printable_json_keeps_the_value_of_every_character() -> None:
    # Use one string per character, because JSON would decode two adjacent surrogates as a single character.
    value = [chr(code) for code in (*range(0x3000), 0xD800, 0xDFFF, 0xFEFF, 0x1F600, 0xE0001, 0x10FFFF)]
    text = printable_json(json.dumps(value, ensure_ascii=False))
    assert text.isprintable()
    assert json.loads(text) == value


@pytest.mark.parametrize(
    ("text", "printed"),
    [
        ('{\n "a": "Grüße 😀"\n}', '{\n "a": "Grüße 😀"\n}'),
        ('"\x7f"', r'"\u007f"'),
        ('{"\x9b": "\\\\\u202eü"}', r'{"\u009b": "\\\u202eü"}'),
    ],
)
def test_printable_json_changes_only_what_a_terminal_would_interpret(text: str, printed: str) -> None:
    assert printable_json(text) == printed
