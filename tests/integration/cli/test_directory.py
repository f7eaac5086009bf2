"""What the relay makes of the query that lists databases."""

import json

import pytest

from relay.config import load
from relay.operator.databases import Directory


@pytest.fixture
def listing(tmp_path, database):
    """Returns a directory after it has run this query. All calls share the directory."""
    file, settings, directories = tmp_path / "relay.yaml", [], []

    async def run(query, hosts=("*.db.internal", "127.0.0.1")):
        listed = {"dsn": database, "query": query, "hosts": hosts}
        file.write_text(json.dumps({"databases": {"named": {"north": {"dsn": database}}, "listed": listed}}))
        settings[:] = [load(file, {})]
        directories[:] = directories or [Directory(lambda: settings[0])]
        await directories[0].refresh()
        return directories[0]

    return run


def rows(*values, columns="name, dbname"):
    return f"SELECT * FROM (VALUES {', '.join(values)}) AS list ({columns})"  # noqa: S608


async def test_the_named_databases_come_first_and_the_listed_ones_keep_their_order(listing):
    found = await listing(rows("('zeta', 'z', 5433)", "('alpha', NULL, 5434)", columns="name, dbname, port") + ";")
    assert (list(found.members), found.faults) == (["north", "zeta", "alpha"], [])


@pytest.mark.parametrize(
    ("row", "fault"),
    [
        ("('twice', 'a', NULL), ('twice', 'b', NULL)", "twice is in 2 rows"),
        ("('north', 'a', NULL)", "north is in the list and in databases.named"),
        ("('Acme Inc', 'a', NULL)", "'Acme Inc' is no name for a database"),
        (r"(E'a\x1b[2J', 'a', NULL)", r"'a\x1b[2J' is no name"),
        ("(NULL, 'a', NULL)", "'' is no name"),
        ("('acme', NULL, NULL)", "acme has no host, port or dbname"),
        ("('acme', '', NULL)", "acme has the dbname ''"),
        ("('acme', repeat('a', 64), NULL)", "of 1 to 63 bytes"),
        ("('acme', 'host=other password=hunter2', NULL)", "it looks like a connection string"),
        ("('acme', 'a', 'other.example')", "acme has the host other.example, which databases.listed.hosts does not"),
        ("('acme', 'a', 'notdb.internal')", "does not allow"),
        ("('acme', 'a', 'other.example,one.db.internal')", "write one host name"),
        ("('acme', 'a', '/tmp/x.db.internal')", "write one host name"),
    ],
)
async def test_a_faulty_row_is_named_and_the_others_are_used(listing, row, fault):
    found = await listing(rows("('good', 'good', 'one.DB.internal')", row, columns="name, dbname, host"))
    [sentence] = found.faults
    assert fault in sentence
    assert "hunter2" not in sentence
    assert list(found.members) == ["north", "good"]


@pytest.mark.parametrize(
    ("query", "fault"),
    [
        ("SELECT 'a' AS tenant, 'a' AS dbname", "the query returns the column 'tenant'"),
        ("SELECT 'a' AS dbname", "the query returns no column name"),
        ("SELECT 'a' AS name", "none of the columns host, port and dbname"),
        ("SELECT 'a' AS name, 'a' AS dbname, 'hunter2' AS password", "the column 'password'"),
        ("SELECT 'a' || n AS name, 'a' AS dbname FROM generate_series(1, 100000) n", "more than 10,000 rows"),
        ("SELECT name, dbname FROM missing", 'relation "missing" does not exist'),
        ("DELETE FROM outbox.job RETURNING topic AS name, topic AS dbname", "the list cannot be read"),
        ("SELECT 'a' AS name, 'a' AS dbname WHERE false", "the list has become empty"),
    ],
)
async def test_a_list_that_cannot_be_used_is_reported_and_changes_nothing(listing, query, fault):
    await listing(rows("('acme', 'acme')"))
    found = await listing(query)
    assert fault in found.list_fault
    assert list(found.members) == ["north", "acme"]


async def test_a_database_whose_row_becomes_faulty_stays_as_it_was(listing):
    before = (await listing(rows("('acme', 'acme')"))).members["acme"].place
    assert (await listing(rows("('acme', 'acme')", "('acme', 'other')"))).members["acme"].place == before


async def test_a_host_that_is_no_longer_allowed_is_left(listing):
    query = rows("('acme', '127.0.0.1')", columns="name, host")
    assert "acme" in (await listing(query)).members
    assert "acme" not in (await listing(query, hosts=[])).members


async def test_a_list_of_only_faulty_new_rows_counts_as_empty(listing):
    await listing(rows("('acme', 'acme')"))
    found = await listing(rows("('ACME', 'acme')"))
    assert list(found.members) == ["north", "acme"]
    assert ["has become empty" in found.faults[0], "'ACME' is no name" in found.faults[1]] == [True, True]
