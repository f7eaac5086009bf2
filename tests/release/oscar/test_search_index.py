"""The recipes in docs/produce/mirroring.md with Meilisearch. The filtered table sync uses a django-oscar shop."""

import asyncio
import random
import signal
from collections import Counter

import psycopg
import pytest
import yaml

from tests.support.installation import Installation
from tests.support.markdown import snippet
from tests.support.meilisearch import MASTER_KEY
from tests.support.queries import rows, until, value
from tests.support.query_mirror import IS_SETTLED, ISSUE_ROWS, write_randomly
from tests.support.schema.queries import ISSUE_TABLES
from tests.support.waiting import eventually

FINISHED = "SELECT count(*) = 0 FROM outbox.job WHERE status IN ('pending', 'running', 'blocked')"
RUNNING = "SELECT count(*) FROM outbox.job WHERE status = 'running'"


@pytest.fixture
async def connection(new_database):
    async with await psycopg.AsyncConnection.connect(new_database, autocommit=True) as connection:
        yield connection


@pytest.fixture
async def installation(sandbox, tmp_path, new_database, meilisearch):
    search = yaml.safe_load(snippet("docs/produce/mirroring.md", "filtered"))["destinations"]["search"]
    search |= {"url": search["url"].replace("https://search.internal", meilisearch.url), "secrets": []}
    async with Installation(sandbox, tmp_path, new_database) as installation:
        installation.environment["MEILISEARCH_KEY"] = MASTER_KEY
        # Retries are fast, so the default number of attempts might not outlast the outage.
        defaults = {"deadline_s": 20, "retry": {"max_attempts": 1000}}
        installation.configure({"search": search}, replica={"lease_s": 40}, defaults=defaults)
        yield installation


async def test_index_equals_the_public_products_after_an_outage_and_a_killed_replica(
    shop, meilisearch, installation, connection, seed, length, report
):
    edits = Counter()

    async def edit():
        edits.update(await shop("edit", f"{seed}-{edits.total()}", length(150, 1000)))

    async def catch_up():
        await eventually(lambda: value(connection, FINISHED), "all deliveries", within_s=600)

    report(await shop("migrate"))
    await edit()
    await installation.succeed("sync")
    await connection.execute("SELECT outbox.capture('catalogue_product', topic => 'products', shape => 'row')")
    victim = await installation.start("victim")
    await installation.succeed("capture", "snapshot", "catalogue_product", "--destination", "search")
    await edit()

    meilisearch.kill()
    await edit()
    await until(connection, "SELECT count(*) > 0 FROM outbox.attempt")
    await meilisearch.start()
    await catch_up()

    # Freezing Meilisearch ensures that the replica dies with requests in flight.
    await installation.succeed("pause", "search", "--why", "build a backlog")
    await edit()
    meilisearch.process.send_signal(signal.SIGSTOP)
    await installation.succeed("resume", "search")
    await until(connection, RUNNING)
    await victim.kill()
    meilisearch.process.send_signal(signal.SIGCONT)
    interrupted = await value(connection, RUNNING)
    await installation.start("survivor")
    await edit()
    await catch_up()

    indexed = {each["id"]: each["title"] for each in await meilisearch.documents("products")}
    public = dict(await shop("public"))
    total = await value(connection, "SELECT count(*) FROM catalogue_product")
    jobs = dict(await rows(connection, "SELECT status, count(*) FROM outbox.job GROUP BY 1"))
    failures = dict(await rows(connection, "SELECT error_class, count(*) FROM outbox.attempt GROUP BY 1"))
    report(f"edits: {dict(edits)}")
    report(f"jobs: {jobs}; failed attempts: {failures}; running when the replica was killed: {interrupted}")
    report(f"{total} products, {len(public)} public, {len(indexed)} in the index")
    assert indexed == public
    assert 0 < len(public) < total
    assert interrupted > 0
    assert jobs.keys() == {"done"}
    # A private product's DELETE can arrive before the first document creates the index.
    assert set(await meilisearch.errors()) <= {"index_not_found"}


async def test_documented_recipe_for_a_composite_key_deletes_exactly_the_deleted_rows(
    meilisearch, installation, connection
):
    tickets = yaml.safe_load(snippet("docs/produce/mirroring.md", "composite")) | {
        "url": f"{meilisearch.url}/indexes/tickets/documents",
        "topics": ["tickets.*"],
        "auth": {"bearer": {"env": "MEILISEARCH_KEY"}},
    }
    installation.configure({"tickets": tickets})
    for command in ("migrate", "sync"):
        await installation.succeed(command)
    await connection.execute("""
        CREATE TABLE tickets (team int, number int, title text, PRIMARY KEY (team, number));
        SELECT outbox.capture('tickets', shape => 'row');
        INSERT INTO tickets SELECT t, n, 'new' FROM generate_series(1, 2) t, generate_series(1, 2) n;
        DELETE FROM tickets WHERE team = number""")
    await installation.succeed("run", "--until-idle")
    indexed = [(each["team"], each["number"]) for each in await meilisearch.documents("tickets")]
    assert sorted(indexed) == [(1, 2), (2, 1)]


async def test_documented_query_capture_keeps_the_index_equal_to_the_query_under_concurrent_writes(
    meilisearch, installation, connection, new_database, seed, length, report
):
    recipe = yaml.safe_load(snippet("docs/produce/mirroring.md", "query"))
    search = recipe["destinations"]["search"]
    search |= {"url": search["url"].replace("https://search.internal", meilisearch.url), "secrets": []}
    installation.configure({"search": search}, captures=recipe["captures"])
    await connection.execute(ISSUE_TABLES + ISSUE_ROWS)
    for command in ("migrate", "sync"):
        await installation.succeed(command)
    await installation.start_two()

    query, sizes = recipe["captures"]["issues"]["query"], []
    for burst in range(length(6, 40)):
        await asyncio.gather(*(write_randomly(new_database, random.Random(f"{seed}-{burst}-{n}")) for n in range(6)))
        await until(connection, IS_SETTLED)
        expected = await rows(connection, f"SELECT d.id, to_jsonb(d) FROM ({query}) d")  # noqa: S608
        assert {each["id"]: each for each in await meilisearch.documents("issues")} == dict(expected)
        sizes.append(len(expected))
    report(f"documents after each burst: {sizes}")
    assert any(sizes)
