"""Indentation of JSON payloads and responses."""

import json

import pytest

from relay.web.ui.json_indent import MAX_CHARS, indent_json


def test_numbers_escapes_key_order_and_duplicate_keys_are_preserved() -> None:
    written = '{"b":[1.10,-0,1E400,{ }],\r\n\t"a" : "{,\\" :]\\u00e9\\/","b":null}\n'
    lines = ["{", '  "b": [', "    1.10,", "    -0,", "    1E400,", "    { }", "  ],", '  "a": "{,\\" :]\\u00e9\\/",']
    assert indent_json(written).split("\n") == [*lines, '  "b": null', "}"]


def test_integer_that_is_too_long_for_python_is_preserved() -> None:
    assert indent_json(f"[{'9' * 5_000}]") == f"[\n  {'9' * 5_000}\n]"


def test_json_that_is_cut_off_anywhere_is_indented_as_far_as_it_goes() -> None:
    value = {"a": [True, None, -1.5e-9, {}], "b,": {"c": 'é"\\:[x]'}}
    compact, indented = json.dumps(value, separators=(",", ":")), json.dumps(value, indent=2)
    for length in range(2, len(compact) + 1):
        shown = indent_json(compact[:length])
        assert "".join(shown.split()) == compact[:length]
        assert shown.startswith("{\n")
        assert indented.startswith(shown.rstrip())


@pytest.mark.parametrize(
    "text",
    ["", "not {json}", "[INFO] a, b", '{"a":1,}', "{'a':1}", "[1 2]", "[1]]", '{"a":1}\n{"a":2}', "[1] ok", '"a,b"'],
)
def test_other_text_is_unchanged(text: str) -> None:
    assert indent_json(text) == text


@pytest.mark.parametrize(
    "text",
    [
        "[" * 30_000 + "]" * 30_000,
        "[" * 100 + "0," * 30_000,
        "[" * 2_000 + '"' + "a" * 60_000,
        f"[{'0,' * MAX_CHARS}0]",
    ],
    ids=["deep", "deep and wide", "deep and cut off", "long"],
)
def test_json_is_unchanged_if_the_result_would_be_too_large(text: str) -> None:
    assert indent_json(text) == text
