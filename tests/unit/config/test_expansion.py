"""Limits on how far YAML aliases can expand a small file (the "billion laughs" problem)."""

import tracemalloc
from pathlib import Path

import pytest

from tests.support.config_loading import Load, LoadErrors
from tests.unit.config.snippets import entry

pytestmark = pytest.mark.slow


def repeated(value: str, levels: int) -> str:
    """Returns a config whose body repeats `value` through nested aliases, 10 times per level."""
    aliases = (f"  a{n + 1}: &a{n + 1} [{', '.join([f'*a{n}'] * 10)}]" for n in range(levels))
    return entry("body:", f"  a0: &a0 {value}", *aliases)


@pytest.mark.parametrize(
    ("value", "levels", "message"),
    [
        ("x" * 1_500, 5, "aliases (*…) expand to more than 16 MiB of text"),
        (f"{{{'k' * 1_000}: 1}}", 5, "aliases (*…) expand to more than 16 MiB of text"),
        ("x" * 500, 4, "exceeds 4 MiB before any job values"),
        ("{env: LONG}", 3, "exceeds 4 MiB before any job values"),
        (f'"{"{topic}" * 200}"', 4, "more than 200 fields"),
    ],
    ids=["text", "keys", "constant", "secrets", "fields"],
)
def test_body_with_excessive_alias_expansion_is_rejected_using_little_memory(
    refused: LoadErrors, value: str, levels: int, message: str
) -> None:
    tracemalloc.start()
    try:
        [line] = refused(repeated(value, levels), LONG="s" * 60_000)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert message in line
    assert peak < 30e6


def test_secret_file_referenced_through_many_aliases_is_stored_once(loaded: Load, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("secret")
    body = loaded(repeated(f"{{file: {tmp_path}/key}}", 2)).destinations["chat"].requests["a.*"].body
    assert body is not None
    assert (len(body.secrets), len({id(secret) for _, secret in body.secrets})) == (111, 1)


def test_errors_repeated_by_aliases_are_truncated_after_100(refused: LoadErrors) -> None:
    first = "destinations:\n  d: &d {url: 'https://a.example/', signed: false, tipics: []}\n"
    lines = refused(first + "".join(f"  d{n}: *d\n" for n in range(299)))
    assert (len(lines), lines[-1]) == (101, "and 200 more problems")
