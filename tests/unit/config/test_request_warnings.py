"""Warnings for YAML values that would be sent differently from how they were written."""

import pytest

from relay.config import warnings
from relay.config.filter_text import read_filter
from tests.support.config_loading import Load
from tests.unit.config.snippets import HEAD, entry


def in_body(*lines: str) -> str:
    return entry("body:", *(f"  {line}" for line in lines))


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("channel: #hunter2", "is empty, since YAML reads # as the start of a comment"),
        ("- #hunter2", "is empty, since"),
        ("text: Order #{$.id} is hunter2", "ends at the #"),
        ("text: Order # {$.id} is hunter2", "ends at the #"),
        ("text: Ünï hunter2 #1", "ends at the #"),
        ("text: &amp hunter2", "loses its first word"),
        ("text: ! hunter2", "loses its !"),
        ("to: +4915112345678", "is read as a number"),
        ("commit: 1234e56", "is read as a number"),
        ("wallet: 0x52908400098527886e0f", "is read as a number"),
        ("api_version: 1.10", "is read as a number"),
        ("ver: 1.10", "is read as a number"),
        ("release: 2.20", "is read as a number"),
        ("unfurl_links: no", "is read as a string, not a boolean"),
    ],
)
def test_body_value_altered_by_yaml_parsing_loads_with_a_warning(loaded: Load, line: str, message: str) -> None:
    [found] = warnings(loaded(in_body(line)))
    assert "relay.yaml:8: destinations.chat.requests.a.*.body" in found
    assert message in found
    assert "hunter2" not in found


@pytest.mark.parametrize(
    "lines",
    [
        ['channel: "#orders"'],
        ["text: Order#1"],
        ["text: paid # a comment"],
        ['text: "paid" #comment'],
        ["flags: 4 #comment"],
        ["nothing: # on purpose"],
        ["inner: #comment", "  a: 1"],
        ["a: &shared paid", "b: *shared"],
        ["amount: 19.90", "colour: 0xFF0000", "limit: 1e6", "version: 1.0", "turnover: 1.50", "country: NO"],
    ],
    ids=str,
)
def test_ordinary_yaml_gets_no_warning(loaded: Load, lines: list[str]) -> None:
    assert warnings(loaded(in_body(*lines))) == []


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (HEAD.replace("requests:\n      a.*:", "headers:\n      X-Note: Team #1"), "destinations.chat.headers.X-Note"),
        (HEAD.replace("requests:\n      a.*:", "filter:\n      path: $.a\n      eq: Team #1"), "filter.eq"),
        (entry("content_type: #json"), "a.*.content_type"),
    ],
)
def test_value_cut_off_by_a_comment_warns_in_headers_filter_and_content_type(loaded: Load, text: str, key: str) -> None:
    [found] = warnings(loaded(text))
    assert f"{key}: " in found


def test_comment_after_an_enum_setting_does_not_warn(loaded: Load) -> None:
    assert warnings(loaded(entry("method: PUT #replaces"))) == []


def test_value_repeated_through_yaml_aliases_gets_only_one_warning(loaded: Load) -> None:
    assert len(warnings(loaded(in_body("a: &a", "  channel: #orders", "b: [*a, *a]")))) == 1


def test_command_line_filter_warns_about_an_unquoted_phone_number() -> None:
    messages: list[str] = []
    read_filter("--filter", "{path: $.to, eq: +4915112345678}", messages.append)
    assert [each.partition(";")[0] for each in messages] == [
        "--filter:1: eq: is read as a number, which changes its formatting"
    ]
