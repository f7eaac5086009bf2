"""How the relay validates and applies the result of the `databases.listed` query."""

import json

import pytest
from psycopg.conninfo import make_conninfo

from relay.config import load
from relay.multidb.directory import Directory


@pytest.fixture
def configure(tmp_path):
    """Returns a function that applies a `databases` section to one shared `Directory`, without running its query."""
    file, settings, directories = tmp_path / "relay.yaml", [], []

    def run(**section):
        file.write_text(json.dumps({"databases": section}))
        settings[:] = [load(file, {})]
        directories[:] = directories or [Directory(lambda: settings[0])]
        directories[0].reconfigure()
        return directories[0]

    return run


@pytest.fixture
def listing(configure, database):
    """Returns a function that configures a list query, runs it and returns the shared `Directory`."""

    async def run(query, hosts=("*.db.internal", "127.0.0.1"), *, named=("north",), dsn=database):
        listed = {"dsn": dsn, "query": query, "hosts": hosts}
        directory = configure(named={name: {"dsn": database} for name in named}, listed=listed)
        await directory.refresh()
        return directory

    return run


def rows(*values, columns="name, dbname"):
    return f"SELECT * FROM (VALUES {', '.join(values)}) AS list ({columns})"  # noqa: S608


async def test_databases_named_in_the_config_come_first_and_listed_ones_keep_the_query_order(listing):
    found = await listing(rows("('zeta', 'z', 5433)", "('alpha', NULL, 5434)", columns="name, dbname, port") + ";")
    assert (list(found.members), found.faults) == (["north", "zeta", "alpha"], [])


@pytest.mark.parametrize(
    ("row", "fault"),
    [
        ("('twice', 'a', NULL), ('twice', 'b', NULL)", "twice is in 2 rows"),
        ("('north', 'a', NULL)", "north is in the list and in databases.named"),
        ("('Acme Inc', 'a', NULL)", "'Acme Inc' is not a valid database name"),
        (r"(E'a\x1b[2J', 'a', NULL)", r"'a\x1b[2J' is not a valid database name"),
        ("(NULL, 'a', NULL)", "'' is not a valid database name"),
        ("('acme', NULL, NULL)", "acme has no host, port or dbname"),
        ("('acme', '', NULL)", "acme has the invalid dbname ''"),
        ("('acme', repeat('a', 64), NULL)", "of 1 to 63 bytes"),
        ("('acme', 'host=other password=hunter2', NULL)", "it looks like a connection string"),
        ("('acme', 'a', 'other.example')", "acme has the host other.example, which databases.listed.hosts does not"),
        ("('acme', 'a', 'notdb.internal')", "does not allow"),
        ("('acme', 'a', 'other.example,one.db.internal')", "use a single host name"),
        ("('acme', 'a', '/tmp/x.db.internal')", "use a single host name"),
    ],
)
async def test_invalid_row_is_reported_and_valid_rows_are_used(listing, row, fault):
    found = await listing(rows("('good', 'good', 'one.DB.internal')", row, columns="name, dbname, host"))
    [message] = found.faults
    assert fault in message
    assert "hunter2" not in message
    assert list(found.members) == ["north", "good"]


@pytest.mark.parametrize(
    ("query", "fault"),
    [
        ("SELECT 'a' AS tenant, 'a' AS dbname", "the query returns the column 'tenant'"),
        ("SELECT 'a' AS dbname", "the query returns no column called name"),
        ("SELECT 'a' AS name", "none of the columns host, port and dbname"),
        ("SELECT 'a' AS name, 'a' AS dbname, 'hunter2' AS password", "the column 'password'"),
        ("SELECT 'a' || n AS name, 'a' AS dbname FROM generate_series(1, 100000) n", "more than 10,000 rows"),
        ("SELECT name, dbname FROM missing", 'relation "missing" does not exist'),
        ("DELETE FROM outbox.job RETURNING topic AS name, topic AS dbname", "the list cannot be read"),
        ("SELECT 'a' AS name, 'a' AS dbname WHERE false", "the list has become empty"),
    ],
)
async def test_unusable_query_result_is_reported_and_the_previous_list_is_kept(listing, query, fault):
    await listing(rows("('acme', 'acme')"))
    found = await listing(query)
    assert fault in found.list_error
    assert list(found.members) == ["north", "acme"]


async def test_database_keeps_its_connection_settings_when_its_row_becomes_invalid(listing):
    before = (await listing(rows("('acme', 'acme')"))).members["acme"].connection_key
    assert (await listing(rows("('acme', 'acme')", "('acme', 'other')"))).members["acme"].connection_key == before


async def test_database_is_removed_when_its_host_is_no_longer_allowed(listing):
    query = rows("('acme', '127.0.0.1')", columns="name, host")
    assert "acme" in (await listing(query)).members
    assert "acme" not in (await listing(query, hosts=[])).members


async def test_list_with_only_invalid_new_rows_is_treated_as_empty(listing):
    await listing(rows("('acme', 'acme')"))
    found = await listing(rows("('ACME', 'acme')"))
    assert list(found.members) == ["north", "acme"]
    assert ["has become empty" in found.faults[0], "'ACME' is not a valid database name" in found.faults[1]] == [
        True,
        True,
    ]


@pytest.mark.parametrize(
    ("query", "fault"),
    [
        ("SELECT name, dbname FROM missing", "the list cannot be read"),
        ("SELECT 'a' AS name, 'a' AS dbname WHERE false", "the previous databases stay in use"),
        (rows("('ACME', 'acme')"), "the previous databases stay in use"),
    ],
)
async def test_named_databases_removed_from_the_config_are_kept_until_the_list_has_a_valid_row(
    configure, listing, database, query, fault
):
    configure(named={"north": {"dsn": database}})
    found = await listing(query, named=())
    assert list(found.members) == ["north"]
    assert fault in found.list_error
    found = await listing(rows("('acme', 'acme')"), named=())
    assert (list(found.members), found.faults) == (["acme"], [])


async def test_last_remaining_database_is_kept_even_if_its_host_is_no_longer_allowed(listing):
    query = rows("('acme', '127.0.0.1')", columns="name, host")
    await listing(query, named=())
    found = await listing(query, hosts=[], named=())
    assert list(found.members) == ["acme"]
    assert "the previous databases stay in use" in found.list_error


async def test_listed_databases_switch_to_a_new_dsn_only_after_the_list_query_succeeds_there(listing, database):
    query = rows("('acme', 'acme')")
    before = (await listing(query)).members["acme"].current_dsn()
    assert (await listing(query, dsn="host=/nonexistent-folder")).members["acme"].current_dsn() == before
    moved = await listing(query, dsn=make_conninfo(database, application_name="moved"))
    assert "moved" in moved.members["acme"].current_dsn()


async def test_initially_empty_list_is_not_an_error(listing):
    found = await listing("SELECT 'a' AS name, 'a' AS dbname WHERE false", named=())
    assert (found.members, found.faults) == ({}, [])
