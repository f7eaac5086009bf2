"""How counts and foreign text appear in messages."""

import json

import pytest

from relay.rules.text import counted, printable_json


@pytest.mark.parametrize(
    ("number", "text"), [(0, "0 jobs"), (1, "1 job"), (2, "2 jobs"), (1_000, "1,000 jobs"), (200, "200+ jobs")]
)
def test_only_a_count_of_one_is_singular(number: int, text: str) -> None:
    assert counted(number, "job", cap=200 if number == 200 else None) == text


def test_a_count_of_one_or_more_is_plural() -> None:
    assert counted(1, "job", cap=1) == "1+ jobs"


def test_a_noun_can_have_an_irregular_plural() -> None:
    assert [counted(number, "entity", "entities") for number in (1, 2)] == ["1 entity", "2 entities"]


def test_printable_json_keeps_the_value_of_every_character() -> None:
    # One by one: JSON reads two surrogates in a row as one character.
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
