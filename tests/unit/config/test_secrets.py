"""Secrets are read by reference and never shown."""

from functools import cache
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from psycopg.conninfo import conninfo_to_dict

from relay.config import load, warnings
from relay.errors import ConfigError
from tests.support.config_loading import Load, LoadErrors
from tools.generators.reference import reference

SECRET = "whsec_" + "QUJD" * 8
NO_PASSWORD = "postgresql://relay@db/app"
reference_once = cache(reference)


@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_a_trailing_newline_is_not_part_of_a_secret(loaded: Load, tmp_path: Path, end: str) -> None:
    (tmp_path / "token").write_bytes(f"Bearer abc{end}".encode())
    (tmp_path / "secret").write_bytes(f"{SECRET}{end}".encode())
    (tmp_path / "dsn").write_bytes(f"postgresql://u:p@h/app{end}".encode())
    settings = loaded(f"""
        database: {{listen_dsn: {{file: {tmp_path}/dsn}}}}
        destinations:
          a:
            url: https://a.example
            secrets: [{{file: {tmp_path}/secret}}, {{env: S}}]
            headers: {{Authorization: {{file: {tmp_path}/token}}}}
    """)
    [destination] = settings.resolved_destinations()
    assert destination.secrets == (b"ABC" * 8, b"ABC" * 8)
    assert destination.headers == (("Authorization", "Bearer abc"),)
    assert settings.database.listen_dsn
    assert settings.database.listen_dsn.get_secret_value() == "postgresql://u:p@h/app"


def test_each_unreadable_secret_is_reported(refused: LoadErrors, tmp_path: Path) -> None:
    (tmp_path / "empty").write_text("\n")
    (tmp_path / "latin").write_bytes(b"\xe9")
    lines = refused(
        f"""\
        destinations:
          a:
            url: https://a.example
            secrets:
              - env: NOPE
              - file: {tmp_path}/nope
              - file: {tmp_path}
              - file: {tmp_path}/empty
              - file: {tmp_path}/latin
              - file: "a\\0b"
              - env: SHORT
        """,
        SHORT="whsec_QUJD",
    )
    assert lines == [
        "relay.yaml:5: destinations.a.secrets[0]: environment variable NOPE is not set or empty",
        "relay.yaml:6: destinations.a.secrets[1]: file nope cannot be read: No such file or directory",
        f"relay.yaml:7: destinations.a.secrets[2]: file {tmp_path} cannot be read: Is a directory",
        "relay.yaml:8: destinations.a.secrets[3]: file empty is empty or larger than 65536 bytes",
        "relay.yaml:9: destinations.a.secrets[4]: file latin is not UTF-8 text; save it as UTF-8",
        "relay.yaml:10: destinations.a.secrets[5]: file a\\x00b cannot be read: not a file name",
        "relay.yaml:11: destinations.a.secrets[6]: env SHORT: the signing secret has 3 bytes; it must have 24 to 64",
    ]


def test_a_missing_destination_secret_does_not_prevent_loading(loaded: Load) -> None:
    settings = loaded("destinations: {a: {url: 'https://a.example', secrets: [{env: NOPE}]}}")
    assert settings.database.dsn.get_secret_value()
    assert warnings(settings) == []


def test_a_missing_database_secret_prevents_loading(tmp_path: Path) -> None:
    (tmp_path / "relay.yaml").write_text("database: {dsn: {env: NOPE}}")
    with pytest.raises(ConfigError, match=r"yaml:1: database\.dsn: environment variable NOPE is not set or empty"):
        load(tmp_path / "relay.yaml", {})


def test_secret_file_is_not_read_if_an_environment_variable_overrides_its_setting(loaded: Load) -> None:
    settings = loaded("database: {dsn: {file: /nope}}", RELAY_DATABASE_DSN="postgresql:///app")
    assert settings.database.dsn.get_secret_value() == "postgresql:///app"


@pytest.mark.parametrize("dsn", ["postgresql://u:hunter2@h/app", "host=h password=hunter2"])
def test_password_in_the_file_is_rejected_and_not_shown(refused: LoadErrors, dsn: str) -> None:
    [line] = refused(f"database: {{listen_dsn: '{dsn}'}}")
    assert line.startswith("relay.yaml:1: database.listen_dsn: contains a password; use a secret reference")
    assert "hunter2" not in line


@pytest.mark.parametrize("value", ["Bearer hunter2", "aHVudGVyMg==hunter2", "hunter2/+", "relay:hunter2"])
def test_secret_value_given_as_a_variable_name_is_not_shown_in_the_error(refused: LoadErrors, value: str) -> None:
    text = "destinations: {a: {url: 'https://a.example', signed: false, headers: {Authorization: {env: '%s'}}}}"
    [line] = refused(text % value)
    assert line.endswith("contains a value instead of a name: write {env: NAME} or {file: PATH}")
    assert "hunter2" not in line


def test_header_named_env_is_not_treated_as_a_secret_reference(loaded: Load) -> None:
    text = "destinations: {a: {url: 'https://a.example', signed: false, headers: {env: staging}}}"
    assert loaded(text).resolved_destinations()[0].headers == (("env", "staging"),)


PLACES = [
    "destinations: {a: {url: 'https://x', secrets: [%s]}}",
    "destinations: {a: {url: 'https://x', secrets: %s}}",
    "destinations: {a: {url: 'https://x', secrets: [{env: %s}]}}",
    "destinations: {a: {url: 'https://x', secrets: [{file: %s}]}}",
    "destinations: {a: {url: 'https://x', secrets: [{file: {env: %s}}]}}",
    "destinations: {a: {url: 'https://x', secret: %s, signed: false}}",
    "destinations: {a: {url: 'https://x', signed: false, headers: {Authorization: %s}}}",
    "destinations: {a: {url: 'https://x', signed: false, headers: %s}}",
    "destinations: {a: {url: 'https://x', signed: false, proxy: 'http://u:%s@proxy'}}",
    "destinations: {a: {url: 'https://u:%s@x', signed: false}}",
    "destinations: {a: {url: '%s', signed: false}}",
    "destinations: {a: %s}",
    "destinations: %s",
    "database: %s",
    "database: {listen_dsn: [%s]}",
    "database: {pool_size: %s}",
    "database: {dsn: %s, dsn: b}",
    "log: {level: %s}",
    "database: {listen_dsn: 'postgresql://u:%s@h/d'}",
    "database: {dsn: postgresql://u:%s@h/d, log: [}",
    "%s: [",
    "database: {dsn: postgresql://u:a,%s@h/d}",
    "database: {dsn: postgresql://u:a,12%s}",
    "destinations: {a: {url: 'https://x', signed: false, headers: {Authorization: Bearer a,%s}}}",
    "destinations: {a: {url: 'https://x', signed: false, proxy: http://u:a,%s # not ours: x\n}}",
    "log: {? %s}",
]


@pytest.mark.parametrize("place", PLACES)
@settings(
    max_examples=15, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow]
)
@given(middle=st.text("ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789", min_size=32, max_size=60))
def test_misplaced_secret_is_rejected_and_not_shown(tmp_path: Path, place: str, middle: str) -> None:
    secret = f"whsec_{middle}"
    (tmp_path / "relay.yaml").write_text(place % secret)
    with pytest.raises(ConfigError) as caught:
        load(tmp_path / "relay.yaml", {"RELAY_DATABASE_DSN": "postgresql:///app"}).resolved_destinations()
    assert middle not in str(caught.value)
    assert caught.value.__suppress_context__ or caught.value.__context__ is None


@settings(
    max_examples=25, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow]
)
@given(st.text("ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789", min_size=32, max_size=60))
def test_no_repr_shows_a_secret(tmp_path: Path, secret: str) -> None:
    (tmp_path / "relay.yaml").write_text("""
        database: {listen_dsn: {env: L}}
        defaults: {proxy: {env: P}}
        destinations:
          a:
            url: https://a.example/hook
            secrets: [{env: W}]
            headers: {Authorization: {env: H}}
    """)
    environ = {
        "RELAY_DATABASE_DSN": f"postgresql://u:{secret}@h/d",
        "L": f"host=h password={secret}",
        "P": f"http://u:{secret}@proxy",
        "W": "whsec_" + (secret[:32]),
        "H": f"Bearer {secret}",
    }
    loaded = load(tmp_path / "relay.yaml", environ)
    [destination] = loaded.resolved_destinations()
    assert dict(destination.headers)["Authorization"] == f"Bearer {secret}"
    shown = repr(loaded) + str(loaded) + repr(destination) + str(loaded.model_dump()) + reference_once()
    assert secret not in shown
    assert secret[:32] not in shown
    assert str(destination.secrets[0]) not in shown


def test_database_password_file_is_reread_on_each_use(loaded: Load, tmp_path: Path) -> None:
    file = tmp_path / "password"
    for password in ("o'ne @:/\\", "two"):
        file.write_text(f"{password}\n")
        if password != "two":
            database = loaded(f"database: {{password: {{file: {file}}}}}", RELAY_DATABASE_DSN=NO_PASSWORD).database
        for dsn in (database.current_dsn(), database.current_listen_dsn()):
            assert conninfo_to_dict(dsn)["password"] == password
    file.unlink()
    with pytest.raises(ConfigError, match=r"^database: file .*password cannot be read: No such file or directory$"):
        database.current_dsn()


def test_dsn_file_is_reread_on_each_use(loaded: Load, tmp_path: Path) -> None:
    file = tmp_path / "dsn"
    file.write_text("postgresql://u:one@h/app")
    database = loaded(f"database: {{listen_dsn: {{file: {file}}}}}").database
    file.write_text("postgresql://u:two@h/app")
    assert database.current_listen_dsn() == "postgresql://u:two@h/app"
    file.write_text("postgresql://u:t@o@h/app")
    with pytest.raises(ConfigError, match=r"^database\.listen_dsn: not a connection string"):
        database.current_listen_dsn()


def test_only_one_of_password_and_dsn_may_contain_a_password(refused: LoadErrors) -> None:
    [line] = refused(
        "database: {password: {env: P}, listen_dsn: {env: L}}",
        P="p", L="postgresql://u:hunter2@h/app", RELAY_DATABASE_DSN=NO_PASSWORD,
    )  # fmt: skip
    assert line == (
        "relay.yaml:1: database.password: database.listen_dsn contains a password too; remove one of the two"
    )


@pytest.mark.parametrize("name", ["Billing:Token", "billing/token", "a b"])
def test_env_reference_accepts_any_variable_name_if_the_variable_is_set(loaded: Load, name):
    text = "destinations:\n  a:\n    url: https://a.example\n    signed: false\n    "
    settings = loaded(f"{text}headers: {{X: {{env: '{name}'}}}}", **{name: "v"})
    assert settings.resolved_destinations()[0].headers == (("X", "v"),)
