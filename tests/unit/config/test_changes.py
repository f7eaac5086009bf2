"""Changes of a reloaded configuration are reported by key path, without values."""

from pathlib import Path

import pytest

from relay.config import load
from relay.config.changes import (
    Configuration,
    changed_keys,
    digest_files,
    is_current,
    keys_needing_restart,
    merge_reloadable,
)
from relay.errors import ConfigError
from tests.support.config_loading import SECRET, Load

PLAIN = """
replica: {lease_s: 60}
defaults: {deadline_s: 10, headers: {X-All: a}}
destinations:
  a: {url: https://a.example/, secrets: [{env: S}]}
  b: {url: https://b.example/, secrets: [{env: S}], rate_per_s: 5}
"""


def configuration(load: Load, text: str, **environ: str) -> Configuration:
    """Loads a configuration with its resolved destinations."""
    settings = load(text, **environ)
    return Configuration(settings, settings.resolved_destinations())


@pytest.mark.parametrize(
    ("old", "new", "paths"),
    [
        ("lease_s: 60", "lease_s: 61", ["replica.lease_s"]),
        ("rate_per_s: 5", "rate_per_s: 6", ["destinations.b.rate_per_s"]),
        (", rate_per_s: 5", "", ["destinations.b.rate_per_s"]),
        ("deadline_s: 10", "deadline_s: 11", ["defaults.deadline_s"]),
        ("X-All: a", "X-All: a, X-More: b", ["defaults.headers.X-More"]),
        ("rate_per_s: 5", "rate_per_s: 5, headers: {X-All: c}", ["destinations.b.headers.X-All"]),
        ("rate_per_s: 5", "rate_per_s: 5, retry: {base_s: 5}", ["destinations.b.retry.base_s"]),
        ("rate_per_s: 5", "rate_per_s: 5, retry: {base_s: 7}", ["destinations.b.retry.base_s"]),
        ("  a:", "  c:", ["destinations.a", "destinations.c"]),
        ("{lease_s: 60}", "{lease_s: 60.0}  # a remark", []),
    ],
)
def test_changed_setting_is_reported_by_its_key_path(loaded: Load, old: str, new: str, paths: list[str]) -> None:
    before = configuration(loaded, PLAIN)
    assert changed_keys(before, configuration(loaded, PLAIN.replace(old, new))) == paths


def test_a_rotated_secret_is_reported_without_its_value(loaded: Load) -> None:
    rotated = configuration(loaded, PLAIN, S="whsec_" + "REVG" * 8, RELAY_DATABASE_DSN="postgresql://relay:new@db/app")
    assert changed_keys(configuration(loaded, PLAIN), rotated) == [
        "database.dsn",
        "destinations.a.secrets",
        "destinations.b.secrets",
    ]


def test_new_content_of_a_certificate_file_is_a_change(loaded: Load, tmp_path: Path) -> None:
    file = tmp_path / "ca.pem"
    text = PLAIN.replace("rate_per_s: 5", f"tls: {{ca_file: {file}}}")
    file.write_text("one")
    before = configuration(loaded, text)
    seen = digest_files(before.settings.files())
    file.write_text("two")
    assert changed_keys(before, configuration(loaded, text)) == ["destinations.b.tls.ca_file"]
    assert digest_files(before.settings.files()) != seen


def test_files_method_lists_the_config_file_secret_files_and_certificate_files(loaded: Load, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "key").write_text("key")
    settings = loaded(
        PLAIN.replace("{env: S}", f"{{file: {tmp_path}/secret}}").replace(
            "{deadline_s: 10", f"{{tls: {{client_certificate_file: {tmp_path}/key}}, deadline_s: 10"
        )
    )
    assert settings.files() == {f"{tmp_path}/{name}" for name in ("relay.yaml", "secret", "key")}


def test_creating_a_missing_file_changes_the_digest(tmp_path: Path) -> None:
    late = tmp_path / "late"
    before = digest_files([str(late)])
    late.write_text("")
    assert digest_files([str(late)]) != before


def test_replica_and_web_changes_need_a_restart_but_retention_changes_do_not(loaded: Load) -> None:
    running = loaded(PLAIN)
    wanted = loaded(PLAIN.replace("lease_s: 60", "lease_s: 90") + "web: {port: 8080}\nretention: {done_s: 9}\n")
    assert keys_needing_restart(running, wanted) == ["replica.lease_s", "web.port"]
    used = merge_reloadable(wanted, running)
    assert (used.replica.lease_s, used.web.port, used.retention.done_s) == (60, 0, 9)


def test_a_rotated_database_password_needs_no_restart(loaded: Load, tmp_path: Path) -> None:
    files = [tmp_path / "one", tmp_path / "two"]
    text, dsn = "database: {{password: {{file: {}}}}}", {"RELAY_DATABASE_DSN": "postgresql://relay@db/app"}
    files[0].write_text("old")
    files[1].write_text("new")
    running = loaded(text.format(files[0]), **dsn)
    files[0].write_text("new")
    wanted = loaded(text.format(files[0]), **dsn)
    assert changed_keys(Configuration(running, ()), Configuration(wanted, ())) == ["database.password"]
    assert keys_needing_restart(running, wanted) == []
    moved = loaded(text.format(files[1]), **dsn)
    assert keys_needing_restart(running, moved) == ["database.password"]


def test_change_that_is_valid_only_after_a_restart_is_rejected(loaded: Load) -> None:
    running = loaded(PLAIN)
    wanted = loaded(
        PLAIN.replace("lease_s: 60", "lease_s: 90, drain_s: 80, termination_grace_s: 99").replace(
            "deadline_s: 10", "deadline_s: 70"
        )
    )
    with pytest.raises(
        ConfigError, match=r"defaults\.deadline_s: 70 s \+ 5 s must be less than replica\.lease_s, 60 s"
    ):
        merge_reloadable(wanted, running)


def test_reload_cannot_switch_between_single_and_multiple_databases(loaded: Load) -> None:
    one = loaded(PLAIN)
    several = loaded(PLAIN + "databases: {named: {north: {dsn: host=north}}}", RELAY_DATABASE_DSN="")
    with pytest.raises(ConfigError, match=r"relay\.yaml: the change from databases to database\.dsn needs a restart"):
        merge_reloadable(one, several)
    with pytest.raises(ConfigError, match=r"relay\.yaml: the change from database\.dsn to databases needs a restart"):
        merge_reloadable(several, one)


@pytest.mark.parametrize("changed", ["relay.yaml", "secret", "ca.pem"])
def test_a_configuration_is_current_until_one_of_its_files_changes(tmp_path: Path, changed: str) -> None:
    (tmp_path / "secret").write_text(SECRET)
    (tmp_path / "ca.pem").write_text("one")
    own = f"secrets: [{{file: {tmp_path}/secret}}], tls: {{ca_file: {tmp_path}/ca.pem}}"
    (tmp_path / "relay.yaml").write_text(f"destinations: {{a: {{url: https://a.example/, {own}}}}}")
    settings = load(tmp_path / "relay.yaml", {"RELAY_DATABASE_DSN": "dbname=shop"})
    loaded = Configuration(settings, settings.resolved_destinations())
    assert is_current(loaded)
    (tmp_path / changed).write_text("two")
    assert not is_current(loaded)
