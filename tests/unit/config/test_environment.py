"""Environment variables: which settings they override, and which names are rejected."""

from pathlib import Path

import click
import pytest

import relay
from relay import config
from relay.cli.name_completion import NameCompleter
from relay.config import Settings, load
from relay.errors import ConfigError
from tests.support.config_loading import Load, LoadErrors


def test_environment_overrides_the_file_and_the_file_overrides_defaults(loaded: Load) -> None:
    settings = loaded("replica: {poll_s: 2, lease_s: 70}", RELAY_REPLICA_LEASE_S="80")
    assert (settings.replica.lease_s, settings.replica.poll_s, settings.replica.drain_s) == (80, 2, 25)


def test_a_variable_for_defaults_applies_to_destinations(loaded: Load) -> None:
    settings = loaded(
        """
        destinations:
          a: {url: 'https://a.example', signed: false}
          b: {url: 'https://b.example', signed: false, deadline_s: 7}
        """,
        RELAY_DEFAULTS_DEADLINE_S="11",
    )
    assert [each.deadline_s for each in settings.resolved_destinations()] == [11, 7]


def test_lists_and_mappings_in_variables_are_json(loaded: Load) -> None:
    settings = loaded(
        "defaults: {retry: {base_s: 9}}",
        RELAY_DEFAULTS_PERMANENT_STATUSES="[400, 422]",
        RELAY_DEFAULTS_EGRESS='["10.0.0.0/8"]',
        RELAY_DEFAULTS_RETRY='{"max_attempts": 3}',
    )
    assert settings.defaults.permanent_statuses == {400, 422}
    assert settings.defaults.egress == ("10.0.0.0/8",)
    assert (settings.defaults.retry.max_attempts, settings.defaults.retry.base_s) == (3, 5)


def test_variable_with_invalid_json_is_rejected(refused: LoadErrors) -> None:
    assert refused("", RELAY_DEFAULTS_RETRY="{3") == [
        "RELAY_DEFAULTS_RETRY: defaults.retry: is text; must be a mapping"
    ]


def test_empty_variable_is_treated_as_unset(loaded: Load) -> None:
    assert loaded("log: {level: debug}", RELAY_LOG_LEVEL="").log.level == "debug"


def test_environment_variable_does_not_hide_an_invalid_section_in_the_file(refused: LoadErrors) -> None:
    assert refused("log: loud", RELAY_LOG_LEVEL="info")[0].endswith("log: is text; must be a mapping")


def test_an_error_names_the_variable_with_the_wrong_value(refused: LoadErrors) -> None:
    assert refused("database: {pool_size: 9}", RELAY_DATABASE_POOL_SIZE="1") == [
        "RELAY_DATABASE_POOL_SIZE: database.pool_size: '1': must be greater than or equal to 2"
    ]


def test_misspelled_variable_is_rejected_with_a_suggestion(refused: LoadErrors) -> None:
    assert refused("", RELAY_DATABSE_DSN="x") == [
        "RELAY_DATABSE_DSN: unknown variable; did you mean RELAY_DATABASE_DSN? PostgreSQL (libpq) connection string."
    ]


@pytest.mark.parametrize("name", ["RELAY_FOO", "RELAY_DESTINATIONS"])
def test_unknown_variable_is_rejected(refused: LoadErrors, name: str) -> None:
    assert refused("", **{name: "{}"}) == [f"{name}: unknown variable; no setting has this name; unset it"]


def test_variable_referenced_by_the_file_is_not_rejected_as_unknown(loaded: Load) -> None:
    text = "destinations: {a: {url: 'https://a.example', secrets: [{env: RELAY_BILLING}]}}"
    assert loaded(text, RELAY_BILLING="whsec_" + "QUJD" * 8).resolved_destinations()[0].secrets == (b"ABC" * 8,)


def test_kubernetes_service_variables_are_ignored(loaded: Load) -> None:
    loaded(
        "",
        RELAY_SERVICE_HOST="10.0.0.1",
        RELAY_SERVICE_PORT="80",
        RELAY_SERVICE_PORT_HTTP="80",
        RELAY_PORT="tcp://10.0.0.1:80",
        RELAY_PORT_80_TCP="tcp://10.0.0.1:80",
        RELAY_PORT_80_TCP_ADDR="10.0.0.1",
        RELAY_METRICS_SERVICE_HOST="10.0.0.2",
    )


def test_kubernetes_service_variable_does_not_override_a_setting(loaded: Load) -> None:
    assert loaded("web: {port: 9000}", RELAY_WEB_PORT="tcp://10.0.0.1:80").web.port == 9000


def test_the_error_for_a_missing_dsn_says_how_to_set_it(tmp_path: Path) -> None:
    file = tmp_path / "relay.yaml"
    file.write_text("")
    with pytest.raises(ConfigError, match=r"database\.dsn: not set: set RELAY_DATABASE_DSN, or set this key to"):
        load(file, {})


def test_load_reads_the_process_environment_by_default(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RELAY_TEST_SYSTEM", raising=False)  # The relay rejects unknown RELAY_* variables.
    monkeypatch.setenv("RELAY_DATABASE_DSN", "postgresql:///from-process")
    assert load().database.dsn.get_secret_value() == "postgresql:///from-process"


def test_the_settings_class_does_not_read_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RELAY_REPLICA_LEASE_S", "1234")
    assert Settings.model_validate({"database": {"dsn": "postgresql:///app"}}).replica.lease_s == 60


@pytest.mark.parametrize(
    ("option", "variable", "chosen"), [(Path("a.yaml"), "b.yaml", "a"), (None, "b.yaml", "b"), (None, "", "relay")]
)
def test_shell_completion_and_the_config_loader_choose_the_same_config_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, option: Path | None, variable: str, chosen: str
) -> None:
    for name in ("a", "b", "relay"):
        (tmp_path / f"{name}.yaml").write_text(f"destinations: {{{name}: {{url: 'http://127.0.0.1/', signed: false}}}}")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RELAY_CONFIG", variable)
    completed = NameCompleter(("destinations",))(
        click.Context(click.Command("ping"), obj=option), click.Argument(["name"]), ""
    )
    loaded = config.load(option, {"RELAY_CONFIG": variable, "RELAY_DATABASE_DSN": "postgresql:///app"})
    assert [each.value for each in completed] == list(loaded.destinations) == [chosen]


def test_only_the_config_package_reads_the_environment() -> None:
    folder = Path(relay.__file__).parent
    readers = {
        file.relative_to(folder).parts[0]
        for file in folder.rglob("*.py")
        # Shell completion locates the config file itself, because it must not import the config package.
        if file != folder / "cli/name_completion.py"
        # This module reads libpq's own environment variables.
        if file != folder / "database/connection/system_roots.py"
        # The entry point sets a variable for pydantic, before the config package is imported.
        if file != folder / "__main__.py"
        if "os.environ" in (text := file.read_text()) or "getenv" in text
    }
    # The demo and local tools set the environment of their child processes, telemetry reads OpenTelemetry's variables,
    # and identity reads an AWS variable that botocore ignores.
    assert readers - {"demo", "identity", "local", "telemetry"} == {"config"}
