"""Locating the configuration file, and reporting YAML errors in it."""

from contextlib import suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from relay.config import load, yaml_file
from relay.errors import ConfigError
from tests.support.config_loading import Load, LoadErrors

DATABASE = {"RELAY_DATABASE_DSN": "postgresql:///app"}
CONTROL = "control character; write it as an escape in double quotes"
UNCLOSED = "expected a value, a comma or a closing bracket; put text that contains a field in quotes"
COLON = "unexpected colon; check the indentation, or put text that contains a colon in quotes"
NO_MAPPING = "the file must be a mapping of settings, such as `destinations:`"


def test_the_path_argument_overrides_the_variable(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text("log: {level: debug}")
    (tmp_path / "b.yaml").write_text("log: {level: error}")
    environ = DATABASE | {"RELAY_CONFIG": str(tmp_path / "b.yaml")}
    assert load(tmp_path / "a.yaml", environ).log.level == "debug"
    assert load(None, environ).log.level == "error"


def test_the_default_file_is_read_from_the_working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("relay.yaml").write_text("log: {level: debug}")
    assert load(None, DATABASE).log.level == "debug"


def test_the_default_file_is_optional(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    settings = load(None, DATABASE)
    assert settings.database.dsn.get_secret_value() == "postgresql:///app"
    assert settings.resolved_destinations() == ()


def test_an_explicit_file_must_exist(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"nope\.yaml: cannot be read: No such file"):
        load(None, DATABASE | {"RELAY_CONFIG": str(tmp_path / "nope.yaml")})


def test_directory_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be read: Is a directory"):
        load(tmp_path, DATABASE)


def test_an_empty_file_has_the_defaults(loaded: Load) -> None:
    assert loaded("# nothing\n").replica.lease_s == 60
    assert loaded("---\n").replica.lease_s == 60


def test_an_empty_section_has_the_defaults(loaded: Load) -> None:
    settings = loaded("defaults:\n  retry:\n  # base_s: 5\nlog:\n")
    assert settings.defaults.retry.base_s == 5


@pytest.mark.parametrize("text", ["log: {level: debug}", "log: ["], ids=["valid", "invalid"])
def test_an_unchanged_file_is_parsed_once(loaded: Load, monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.setattr(yaml_file, "parse", parse := Mock(wraps=yaml_file.parse))
    for _ in range(2):
        with suppress(ConfigError):
            loaded(text)
    assert parse.call_count == 1


def test_a_byte_order_mark_is_ignored(loaded: Load) -> None:
    assert loaded(b"\xef\xbb\xbflog: {level: debug}").log.level == "debug"


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (b"log: \xff", "relay.yaml:1: not UTF-8 text; save it as UTF-8"),
        ("\ufeff\nlog: {}".encode("utf-16-le")[:-1], "relay.yaml:2: not UTF-16-LE text; save it as UTF-8"),
        (b"log:\n  level: a\0b", f"relay.yaml:2: {CONTROL}"),
        (
            "log:\n  level: info\nlog: {}",
            "relay.yaml:3: log: duplicate key, first on line 1; remove one of the two",
        ),
        ("log: {level: a, level: b}", "relay.yaml:1: log.level: duplicate key, first on line 1; remove one of the two"),
        ("log: [1\nb: 2", f"relay.yaml:2: not YAML: {UNCLOSED}"),
        ("log:\n  a: b: c", f"relay.yaml:2: not YAML: {COLON}"),
        ("- log", f"relay.yaml:1: {NO_MAPPING}"),
        ("# a\ntext", f"relay.yaml:2: {NO_MAPPING}"),
        ("!!set {log: }", f"relay.yaml:1: {NO_MAPPING}"),
        ("log: {}\n---\nlog: {}", "relay.yaml:2: not YAML: second document; only one is allowed, so remove this ---"),
        (
            "destinations:\n  42:\n    url: x",
            'relay.yaml:2: destinations.42: a key must be text: put it in quotes, as in "42"',
        ),
        (
            "log:\n  true: info",
            'relay.yaml:2: log.true: a key must be text: put it in quotes, as in "true"',
        ),
        ("log: &a [*a]", "relay.yaml:1: alias (*…) inside its own anchor on line 1; write out the value"),
        ("log:\n  <<: 3", "relay.yaml:2: log.<<: merges a value that is not a mapping"),
        (
            "log: &a {}\nweb: {<<: *a, <<: *a}",
            "relay.yaml:2: web.<<: duplicate key, first on line 2; remove one of the two",
        ),
        ("[" * 5000, "relay.yaml:1: more than 20 levels or 200000 values"),
        ("log: " + "[" * 30 + "]" * 30, "relay.yaml:1: more than 20 levels or 200000 values"),
        (b"#" * (1 << 20) + b"#", "relay.yaml: over 1048576 bytes; this is not a relay configuration"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_invalid_document_is_rejected_with_its_line(refused: LoadErrors, text: str | bytes, line: str) -> None:
    assert refused(text) == [line]


@pytest.mark.slow
def test_aliases_that_expand_without_bound_are_rejected(refused: LoadErrors) -> None:
    bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n"
    for level in range(1, 12):
        bomb += f"a{level}: &a{level} [{', '.join([f'*a{level - 1}'] * 9)}]\n"
    [line] = refused(bomb)
    assert "expand to more than" in line


def test_anchors_and_merge_keys_work(loaded: Load) -> None:
    settings = loaded("""
        destinations:
          a: &common {url: 'https://a.example', topics: [x], signed: false, deadline_s: 9}
          b: {<<: *common, url: 'https://b.example'}
    """)
    assert [(d.url, d.deadline_s) for d in settings.destinations.values()] == [
        ("https://a.example", 9),
        ("https://b.example", 9),
    ]


def test_yaml_1_1_booleans_are_accepted_for_boolean_settings(loaded: Load) -> None:
    settings = loaded("replica: {notify: off}\ndatabase: {prepared_statements: no}")
    assert settings.replica.notify is False
    assert settings.database.prepared_statements is False


@pytest.mark.parametrize(("word", "shown"), [("no", "'no'"), ("false", "false"), ("drop", "'drop'")])
def test_on_dead_accepts_only_block_and_skip(refused: LoadErrors, word: str, shown: str) -> None:
    assert refused(f"defaults:\n  on_dead: {word}") == [
        f"relay.yaml:2: defaults.on_dead: {shown}: must be 'block' or 'skip'"
    ]
