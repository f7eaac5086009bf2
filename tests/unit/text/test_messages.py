"""Only the relay's own commands get --database, and the parts of a sentence outlast errors and copies."""

import copy
import subprocess

import pytest

from relay.errors import RelayError
from relay.text.commands import scope_to_database, shell_quote
from relay.text.messages import Advice, format_message


def test_a_value_is_not_searched_for_commands_or_fields() -> None:
    sentence = format_message("{name} is gone; run `relay route`", name="`relay sync` {x}")
    assert scope_to_database(sentence, "north") == "`relay sync` {x} is gone; run `relay route --database north`"


def test_a_name_that_contains_the_option_does_not_replace_it() -> None:
    for name in ("old--database", "a --database b"):
        sentence = f"run `relay capture snapshot {shell_quote(name)}`"
        assert scope_to_database(sentence, "north").endswith(" --database north`")


def test_a_stray_backtick_hides_no_command() -> None:
    for quoted in ("`", "`relay job"):
        assert (
            scope_to_database(f"{quoted}: run `relay route`", "north")
            == f"{quoted}: run `relay route --database north`"
        )


def test_an_error_and_a_copy_keep_the_parts() -> None:
    advice = Advice("`relay sync`: a", "run `relay route`")
    for each in (str(RelayError(advice)), copy.deepcopy(advice)):
        assert scope_to_database(each, "north") == "`relay sync`: a: run `relay route --database north`"


@pytest.mark.parametrize("name", ['app."a`b"', "it's `$HOME` \\x41", "two\nlines\u200bé1", "a b"])
def test_a_shell_reads_a_suggested_word_as_the_name(name: str) -> None:
    [_, command] = scope_to_database(f"run `relay capture snapshot {shell_quote(name)}`", "north").split("`")[:2]
    assert command.isprintable()
    words = subprocess.run(["bash", "-c", f"printf '%s\\0' {command}"], capture_output=True, check=True).stdout
    assert words.decode().split("\0")[3:-1] == [name, "--database", "north"]
