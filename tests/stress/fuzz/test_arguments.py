"""Fuzz the CLI: every command line ends with a documented exit code and message, never a traceback."""

import os
import signal
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

import click
import psycopg
import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from relay.cli.main import main
from tests.stress.fuzz.common import SECRET, Fuzz, count_outcome, texts
from tests.support.configuration import write
from tests.support.queries import SMALL_IDS_SQL

# Commands that run until they are stopped.
_ENDLESS = {"run", "portal", "demo", "listen", "tail"}


def _verbs(group: click.Group, before: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], click.Command]]:
    for name, command in group.commands.items():
        if isinstance(command, click.Group):
            yield from _verbs(command, (*before, name))
        elif name not in _ENDLESS:
            yield (*before, name), command


_VERBS = dict(_verbs(main))
# Valid process arguments: no NUL, and invalid UTF-8 as the surrogate escapes that Python produces.
_argument = st.one_of(
    texts.map(lambda text: text.replace("\0", "").encode("utf-8", "replace").decode()),
    st.binary(max_size=9).map(os.fsdecode),
).filter(lambda text: "\0" not in text)
_value = st.one_of(
    _argument,
    st.integers(-1, 9).map(str),
    st.sampled_from(["billing", "order.*", "2h", "999999d", "2026-01-31", "0001-01-01", "9999-12-31T23:59:59Z"]),
)


_environment = st.one_of(*[st.just({})] * 5, st.fixed_dictionaries({"RELAY_DATABASE_DSN": _argument}))


@st.composite
def _line(draw: st.DrawFn) -> list[str]:
    """Generates a command with its arguments and some of its options, and occasionally an unknown argument."""
    verb = draw(st.sampled_from(sorted(_VERBS)))
    words = list(verb)
    for parameter in _VERBS[verb].params:
        if isinstance(parameter, click.Argument):
            words.append(draw(_value))
        elif draw(st.integers(0, 3)) == 0:
            words += [parameter.opts[0]] if getattr(parameter, "is_flag", False) else [parameter.opts[0], draw(_value)]
    return words + draw(st.sampled_from([[]] * 9 + [["--nonsense"]]) | st.lists(_argument, max_size=1))


def test_any_command_line_exits_with_a_documented_code_and_no_traceback(
    fuzz: Fuzz, new_database: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    file = tmp_path / "relay.yaml"
    hook = {"url": "http://127.0.0.1:9/", "signed": False, "topics": ["*"], "headers": {"X-A": {"env": "TOKEN"}}}
    write(file, {"destinations": {"billing": hook}})
    usual = {"RELAY_CONFIG": str(file), "RELAY_DATABASE_DSN": f"{new_database}?password={SECRET}", "TOKEN": SECRET}
    # Otherwise a drawn connection string without a host would lead to this machine's own PostgreSQL.
    usual["PGHOST"] = str(tmp_path)
    # The commands run in this process, and some set a handler.
    request.addfinalizer(partial(signal.signal, signal.SIGTERM, signal.getsignal(signal.SIGTERM)))
    runner = CliRunner()
    assert runner.invoke(main, ["migrate"], env=usual).exit_code == 0
    with psycopg.connect(new_database, autocommit=True) as owner:
        owner.execute(SMALL_IDS_SQL)
        owner.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'billing', '{}')")

    @given(_line(), _environment)
    def check(words: list[str], environment: Mapping[str, str]) -> None:
        done = runner.invoke(main, words, env={**usual, **environment})
        count_outcome(f"code {done.exit_code}")
        assert done.exception is None or isinstance(done.exception, SystemExit), done.exc_info
        assert 0 <= done.exit_code <= 5
        assert SECRET not in done.output
        assert done.exit_code in (0, 1) or done.output.strip(), "no error message"

    fuzz(check, share=0.01)
