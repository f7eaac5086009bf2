"""The section `databases`, and the connection string of each database."""

import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.config.multidb import section as multidb_section
from relay.config.multidb.list_validation import ListedRow
from relay.errors import ConfigError
from tests.support.markdown import snippet

SEVERAL = {"RELAY_DATABASE_DSN": "", "COMMON": "common-password", "OWN": "own-password"}
NORTH = "databases: {named: {north: {dsn: host=north}}}\n"


def named(settings):
    found = multidb_section.named_sections(settings.database, settings.databases)
    return {name: conninfo_to_dict(each.current_dsn()) for name, each in found.items()}


def listed(settings, **address):
    [found] = multidb_section.listed_sections(
        settings.database, settings.databases.listed, [ListedRow("acme", address)]
    ).values()
    return conninfo_to_dict(found.current_dsn())


def test_per_database_password_overrides_the_shared_password(loaded):
    text = """
        database: {password: {env: COMMON}}
        databases:
          named:
            own: {dsn: host=a, password: {env: OWN}}
            inside: {dsn: {env: INSIDE}}
            common: {dsn: host=c}
    """
    found = named(loaded(text, **SEVERAL, INSIDE="host=b password=inside"))
    assert {name: each["password"] for name, each in found.items()} == {
        "own": "own-password",
        "inside": "inside",
        "common": "common-password",
    }


def test_named_database_inherits_the_shared_database_settings(loaded):
    settings = loaded("database: {pool_size: 7}\n" + NORTH, **SEVERAL)
    assert multidb_section.named_sections(settings.database, settings.databases)["north"].pool_size == 7


def test_row_from_the_database_list_query_overrides_only_the_address_in_base_dsn(loaded):
    text = """
        databases:
          listed:
            dsn: host=control
            password: {env: COMMON}
            query: SELECT 1
            base_dsn: host=base hostaddr=127.0.0.1 port=6432 user=relay sslmode=verify-full
            base_password: {env: OWN}
    """
    assert listed(loaded(text, **SEVERAL), host="db-1", dbname="it's") == {
        "host": "db-1",
        "hostaddr": "",
        "port": "6432",
        "dbname": "it's",
        "user": "relay",
        "sslmode": "verify-full",
        "password": "own-password",
    }


@pytest.mark.parametrize(
    ("keys", "port"),
    [
        ("base_dsn: port=6432, base_listen_dsn: port=5432", "5432"),
        ("base_listen_dsn: port=5432", "5432"),
        ("base_dsn: port=6432, base_listen_dsn: host=direct", None),
        ("base_dsn: host=pooler, base_listen_dsn: host=direct", "6433"),
        ("base_dsn: port=6432", "6433"),
    ],
)
def test_port_from_the_list_query_overrides_base_listen_dsn_only_if_neither_dsn_has_a_port(loaded, keys, port):
    settings = loaded("databases: {listed: {dsn: host=control, query: q, " + keys + "}}", **SEVERAL)
    row = ListedRow("acme", {"port": "6433", "dbname": "acme"})
    [found] = multidb_section.listed_sections(settings.database, settings.databases.listed, [row]).values()
    working, listening = map(conninfo_to_dict, (found.current_dsn(), found.current_listen_dsn()))
    assert (working["port"], listening.get("port"), listening["dbname"]) == ("6433", port, "acme")


def test_base_dsn_does_not_inherit_the_password_of_the_connection_that_lists_databases(loaded):
    text = "databases: {listed: {dsn: host=control, password: {env: OWN}, query: SELECT 1, base_dsn: host=base}}"
    assert "password" not in listed(loaded(text, **SEVERAL), dbname="acme")


def test_current_dsn_requires_selecting_a_database_in_multi_database_mode(loaded):
    with pytest.raises(ConfigError, match="choose one with --database"):
        loaded(NORTH, **SEVERAL).database.current_dsn()


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("database: {dsn: host=one}\n" + NORTH, "database.dsn: is for a single database, but databases is set too"),
        ("databases: {named: {}}", "database.dsn: not set"),
        (
            "databases: {named: {North: {dsn: host=a}}}",
            "databases.named.North: 'North': expected 1 to 63 characters from a-z",
        ),
        ("databases: {named: {north: {}}}", "databases.named.north.dsn: not set"),
        ("databases: {named: {north: {dsn: {env: MISSING}}}}", "databases.named.north.dsn: "),
        ("databases: {listed: {dsn: host=a}}", "databases.listed.query: not set"),
        ("databases: {listed: {dsn: host=a, query: SELECT 1, hosts: ['*']}}", "expected a host name, *.domain"),
        (NORTH + "defaults: {max_in_flight_total: 5}", "defaults.max_in_flight_total: cannot be used with databases"),
        (
            NORTH + "destinations: {shop: {url: 'https://shop.example', signed: false, rate_per_s_total: 5}}",
            "destinations.shop.rate_per_s_total: cannot be used with databases",
        ),
    ],
)
def test_invalid_databases_section_is_rejected_with_a_specific_error(refused, text, error):
    [line] = refused(text, **SEVERAL)
    assert error in line


@pytest.mark.parametrize("dsn", ["host=a password=hunter2", "postgresql://relay:hunter2@a/app"])
@pytest.mark.parametrize(
    "text",
    [
        "databases: {named: {north: {dsn: '%s'}}}",
        "databases: {named: {north: '%s'}}",
        "databases: {named: {north: {dns: '%s'}}}",
        "databases: {listed: {dsn: host=a, query: SELECT 1, base_dsn: '%s'}}",
        "databases: {listed: {dsn: host=a, query: SELECT 1, hosts: '%s'}}",
    ],
)
def test_password_in_the_file_is_rejected_and_not_shown(refused, text, dsn):
    assert "hunter2" not in "".join(refused(text % dsn, **SEVERAL))


def test_sleeping_databases_docs_example_has_all_wake_settings(loaded):
    example = snippet("docs/deploy/sleeping-databases.md", "configuration")
    settings = loaded(example, RELAY_DATABASE_DSN="", DATABASE_URL="dbname=shop", WAKE_TOKEN="a" * 48)
    assert settings.database.sleeps
    assert None not in (settings.web.port, settings.web.wake_token, settings.web.wake_url)
