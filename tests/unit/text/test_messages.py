"""`scope_to_database` adds `--database` to the commands that a message suggests, but never to quoted values."""

import copy
import subprocess

import pytest

from relay.errors import RelayError
from relay.text.commands import scope_to_database, shell_quote
from relay.text.messages import Advice, format_message


def test_interpolated_value_is_not_scanned_for_commands_or_format_fields() -> None:
    message = format_message("{name} is gone; run `relay route`", name="`relay sync` {x}")
    assert scope_to_database(message, "north") == "`relay sync` {x} is gone; run `relay route --database north`"


def test_database_option_is_added_even_if_an_argument_contains_its_name() -> None:
    for name in ("old--database", "a --database b"):
        message = f"run `relay capture snapshot {shell_quote(name)}`"
        assert scope_to_database(message, "north").endswith(" --database north`")


def test_stray_backtick_does_not_hide_a_later_command() -> None:
    for quoted in ("`", "`relay job"):
        assert (
            scope_to_database(f"{quoted}: run `relay route`", "north")
            == f"{quoted}: run `relay route --database north`"
        )


def test_advice_keeps_its_structure_when_wrapped_in_an_error_or_deep_copied() -> None:
    advice = Advice("`relay sync`: a", "run `relay route`")
    for each in (str(RelayError(advice)), copy.deepcopy(advice)):
        assert scope_to_database(each, "north") == "`relay sync`: a: run `relay route --database north`"


@pytest.mark.parametrize("name", ['app."a`b"', "it's `$HOME` \\x41", "two\nlines\u200bé1", "a b"])
def test_shell_quoted_name_is_printable_and_round_trips_through_bash(name: str) -> None:
    [_, command] = scope_to_database(f"run `relay capture snapshot {shell_quote(name)}`", "north").split("`")[:2]
    assert command.isprintable()
    words = subprocess.run(["bash", "-c", f"printf '%s\\0' {command}"], capture_output=True, check=True).stdout
    assert words.decode().split("\0")[3:-1] == [name, "--database", "north"]
