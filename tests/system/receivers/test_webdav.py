"""Tests docs/produce/mirroring.md against a third-party server: nginx's WebDAV module mirrors a captured table."""

import json
import random

import pytest
import yaml

from tests.support.markdown import snippet
from tests.support.nginx import nginx
from tests.support.queries import rows, until
from tests.support.schema.captured import documented_capture

pytestmark = pytest.mark.needs("nginx")


PAGE = "docs/produce/mirroring.md"
KEYS = [
    *("home", "a/b", "100%", "%2e%2e%2fup", "what?x=1", "top#part", "..a", "a..b", "...", "a b+c", "c:d", "a\\b"),
    *("Müller", "日本語", "{tenant}", "line\r\nX: 1"),
]
UNUSABLE = ["", ".", "..", "../outside", "a/../../outside", "../../../outside", "/", "a/"]
WRITE = "INSERT INTO pages VALUES (%s, %s) ON CONFLICT (slug) DO UPDATE SET version = excluded.version"
NOT_FOUND = """error_page 404 /relay/missing; location = /relay/missing { return 404 '{"result": "not_found"}'; }"""
FINISHED = "SELECT bool_and(status = 'done') FROM outbox.job"


@pytest.fixture
async def files(tmp_path, installation, connection):
    """Sets up mirroring as documented. Returns a function that reads all files that nginx stores, by path."""
    root = tmp_path / "root"
    (root / "relay/docs").mkdir(parents=True)
    # nginx may also write outside the destination's path, so that a path traversal would be detected.
    async with nginx(tmp_path, f"root {root}; dav_methods PUT DELETE; create_full_put_path on; {NOT_FOUND}") as origin:
        search = yaml.safe_load(snippet(PAGE, "destination"))["destinations"]["search"]
        search["requests"] |= yaml.safe_load(snippet(PAGE, "ping"))["requests"]
        installation.configure({"search": {**search, "url": f"{origin}/relay/docs", "secrets": [], "on_dead": "skip"}})
        await installation.command("sync")
        await connection.execute("CREATE TABLE pages (slug text PRIMARY KEY, version int)")
        await connection.execute(documented_capture(PAGE, "destination"))
        try:
            yield lambda: {
                each.relative_to(root / "relay").as_posix(): json.loads(each.read_bytes())
                for each in root.rglob("*")
                if each.is_file()
            }
        finally:
            await connection.execute("DROP TABLE pages; DROP SCHEMA outbox_capture CASCADE")


async def table(connection):
    return {f"docs/{slug}": row for slug, row in await rows(connection, "SELECT slug, to_json(p) FROM pages p")}


async def test_mirrored_files_match_the_table_after_random_changes(files, installation, connection):
    await connection.cursor().executemany(WRITE, [(key, 0) for key in KEYS])
    await installation.start()
    await until(connection, FINISHED)
    assert files() == {f"docs/{key}": {"slug": key, "version": 0} for key in KEYS}

    rng = random.Random(1)
    for version in range(1, 150):
        key, other = rng.sample(KEYS, 2)
        statements = [
            (WRITE, [key, version]),
            ("DELETE FROM pages WHERE slug = %s", [key]),
            ("UPDATE pages SET slug = %s WHERE slug = %s AND %s NOT IN (SELECT slug FROM pages)", [other, key, other]),
        ]
        await connection.execute(*rng.choice(statements))
    await until(connection, FINISHED)
    assert files() == await table(connection) != {}

    await connection.execute("DELETE FROM pages")
    await until(connection, FINISHED)
    assert files() == {}
    assert await rows(connection, "SELECT detail FROM outbox.attempt") == []


async def test_key_that_could_escape_the_url_path_becomes_a_dead_letter_and_writes_no_file(
    files, installation, connection
):
    await connection.execute(WRITE, ["a/b", 0])
    replica = await installation.start()
    await until(connection, FINISHED)
    await connection.cursor().executemany(WRITE, [(key, 0) for key in UNUSABLE])
    await connection.execute("DELETE FROM pages WHERE slug <> 'a/b'")
    await until(connection, "SELECT bool_and(status IN ('done', 'dead')) FROM outbox.job")
    assert files() == await table(connection)
    assert await rows(connection, "SELECT error_class FROM outbox.attempt") == [("path",)] * 2 * len(UNUSABLE)
    shown = await installation.command("job", "show", "4")
    assert "PUT /{entity_id} was not sent: {entity_id} is . or .." in shown.output
    await replica.stop()
    assert replica.logged("breaker_opened") == []


async def test_404_for_deleting_a_missing_document_counts_as_success(files, installation, connection):
    async with connection.transaction():
        await connection.execute("SELECT outbox.skip_capture('pages')")
        await connection.execute(WRITE, ["home", 0])
    await connection.execute("DELETE FROM pages")
    await installation.start()
    await until(connection, FINISHED)
    assert "request 1 succeeded with status 404" in (await installation.command("job", "show", "1")).output
    assert files() == {}


async def test_ping_command_with_its_own_request_template_writes_only_the_ping_document(files, installation):
    await installation.succeed("ping", "search")
    assert files() == {"docs/relay-ping": {"type": "relay.ping", "destination": "search"}}
