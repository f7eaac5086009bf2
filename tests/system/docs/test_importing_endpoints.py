"""The endpoint import in docs/produce/moving-endpoints.md.

No imported endpoint receives more events than before, and the report lists the features that were not imported.
"""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.support.endpoints.installation import enable
from tests.support.installation import Installation
from tests.support.queries import Connection
from tests.system.docs.exports import SECRET, TIME, URL, ApiResponse, convoy_filter, export, report, run, subscribed

pytestmark = pytest.mark.long

# For each product: overrides that prevent the import of a basic endpoint, and the reason in the report.
OBSTACLES: dict[str, list[tuple[ApiResponse, str]]] = {
    "svix": [
        ({"channels": ["project-1"]}, 'channels ["project-1"]'),
        ({"headers": {"headers": {}, "sensitive": ["Authorization"]}}, 'withheld headers ["Authorization"]'),
        ({"url": "https://ada:***@acme.example/hooks"}, "a withheld password"),
        ({"headers": None}, "headers that were not exported"),
        ({"secret": {"key": "whpk_" + "T0xE" * 8}}, "an ed25519 key"),
        ({"secret": None}, "the export has no secret or no topics"),
        ({"transformation": {"enabled": True, "code": "…"}}, "a transformation"),
        ({"eventTypes": ["user.created"]}, "topics: 'user.created' matches no topic of the catalogue"),
    ],
    "outpost": [
        ({"filter": {"data": {"project": 1}}}, "a filter"),
        ({"filter": {"data": None}}, "a filter"),
        ({"type": "aws_sqs"}, "the type aws_sqs"),
        ({"delivery_metadata": {"app": "1"}}, "delivery metadata"),
        ({"credentials": {"secret": "whse" + "*" * 20}}, "a withheld value"),
        ({"topics": ["*.paid"]}, "topics: '*.paid' matches no topic of the catalogue"),
    ],
    "convoy": [
        (subscribed(convoy_filter(body={"project": 1})), "a filter"),
        (subscribed(convoy_filter("*"), convoy_filter(headers={"X-Project": "1"})), "a filter"),
        (subscribed(convoy_filter("order.*")), "a topic with *"),
        (subscribed(source_metadata={"uid": "source-1"}), "a source"),
        (subscribed(function="function transform(payload) {}"), "a transformation"),
        ({"subscriptions": []}, "the export has no secret or no topics"),
        ({"authentication": {"type": "basic_auth", "basic_auth": {"password": "[REDACTED]"}}}, "a withheld password"),
        ({"authentication": {"type": "oauth2"}}, "authentication by oauth2"),
        ({"mtls_client_cert": {"client_key": "[REDACTED]"}}, "a client certificate"),
        ({"content_type": "application/x-www-form-urlencoded"}, "a form as the body"),
    ],
}
DROPPED: dict[str, tuple[ApiResponse, str]] = {
    "svix": ({"throttleRate": 5}, "a rate limit"),
    "outpost": ({"credentials": {"secret": SECRET, "previous_secret": "an older one"}}, "the previous secret"),
    "convoy": (
        {"rate_limit": 5, "secrets": [{"value": "an older one", "expires_at": TIME}, {"value": SECRET}]},
        "a rate limit; the previous secret",
    ),
}
# For each product: overrides for a basic endpoint, and which of order.paid and order.shipped it then receives.
SUBSCRIPTIONS: dict[str, list[tuple[ApiResponse, list[str]]]] = {
    "svix": [
        ({"disabled": True}, []),
        ({"eventTypes": None}, ["order.paid", "order.shipped"]),
        ({"eventTypes": None, "filterTypes": ["order.shipped"]}, ["order.shipped"]),
    ],
    "outpost": [({"disabled_at": TIME}, []), ({"topics": ["order.*"]}, ["order.paid", "order.shipped"])],
    "convoy": [
        ({"status": "inactive"}, []),
        ({"status": "paused"}, []),
        (subscribed(convoy_filter("*", enabled_at=None), convoy_filter("order.shipped")), ["order.shipped"]),
        (subscribed(convoy_filter("*")), ["order.paid", "order.shipped"]),
    ],
}


@pytest.fixture
async def connection(sandbox: Sandbox, tmp_path: Path, new_database: str) -> AsyncIterator[Connection]:
    """A connection to a database with the endpoints feature enabled. No replica runs, so nothing is sent."""
    await enable(Installation(sandbox, tmp_path, new_database))
    async with await Connection.connect(new_database, autocommit=True) as opened:
        yield opened


async def routed(connection: Connection, number: int) -> list[str]:
    """Inserts a job of each topic for a tenant, and returns the topics that reach an endpoint."""
    await connection.execute(
        "INSERT INTO outbox.job (tenant, topic, payload) SELECT %s, unnest('{order.paid,order.shipped}'::text[]), '{}'",
        [f"t{number:02}"],
    )
    jobs = await connection.execute(
        "SELECT topic FROM outbox.job WHERE tenant = %s AND destination LIKE 'ep.%%' ORDER BY topic", [f"t{number:02}"]
    )
    return [topic for (topic,) in await jobs.fetchall()]


@pytest.mark.parametrize("sender", OBSTACLES)
async def test_import_skips_unsupported_endpoints_and_reports_dropped_features(
    connection: Connection, sender: str
) -> None:
    changes, obstacles = zip(*OBSTACLES[sender], strict=True)
    change, dropped = DROPPED[sender]
    await export(connection, sender, [*changes, change, {}])
    await run(connection, "import")
    assert await report(connection) == [
        *(("not imported", obstacle) for obstacle in obstacles),
        ("unchecked", dropped),
        ("unchecked", ""),
    ]
    assert [await routed(connection, number) for number in range(len(changes))] == [[]] * len(changes)


@pytest.mark.parametrize("sender", SUBSCRIPTIONS)
async def test_imported_endpoint_keeps_its_topics_and_receives_nothing_if_disabled(
    connection: Connection, sender: str
) -> None:
    changes, topics = zip(({}, ["order.paid"]), *SUBSCRIPTIONS[sender], strict=True)
    await export(connection, sender, changes)
    await run(connection, "import")
    assert await report(connection) == [("unchecked", "")] * len(changes)
    assert [await routed(connection, number) for number in range(len(changes))] == list(topics)


async def test_url_credentials_become_an_authorization_header_unless_one_is_already_set(connection: Connection) -> None:
    configs = [
        {"url": "https://ada@acme.example/hooks"},
        {"url": "https://ada:pw@acme.example/hooks", "custom_headers": '{"authorization": "Bearer theirs"}'},
        {"url": f"{URL}?to=a@b"},
    ]
    await export(connection, "outpost", [{"config": config} for config in configs])
    await run(connection, "import")
    stored = await connection.execute(
        "SELECT unsealed->'url', unsealed->'headers' FROM outbox.endpoint ORDER BY tenant"
    )
    assert await stored.fetchall() == [
        (URL, {"Authorization": "Basic YWRhOg=="}),
        (URL, {"authorization": "Bearer theirs"}),
        (f"{URL}?to=a@b", None),
    ]


async def test_second_import_adds_fixed_endpoints_and_leaves_existing_ones_unchanged(connection: Connection) -> None:
    await export(connection, "svix", [{"disabled": True}, {"headers": None}])
    await run(connection, "import")
    await connection.execute("SELECT outbox.change_endpoint(tenant, name, state => 'active') FROM outbox.endpoint")
    await export(connection, "svix", [{"disabled": True}, {}])
    await run(connection, "import")
    assert [await routed(connection, number) for number in range(2)] == [["order.paid"], ["order.paid"]]


async def test_import_works_with_an_existing_answers_table_and_an_all_tables_publication(
    connection: Connection,
) -> None:
    await connection.execute("CREATE TABLE public.answers (id int); CREATE PUBLICATION everything FOR ALL TABLES")
    await export(connection, "svix", [{}])
    await run(connection, "import")
    assert await report(connection) == [("unchecked", "")]


async def test_default_privileges_do_not_expose_the_exported_secrets(connection: Connection) -> None:
    await connection.execute("ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO outbox_producer")
    await export(connection, "svix", [{}])
    readable = await connection.execute("SELECT has_table_privilege('outbox_producer', 'exported', 'SELECT')")
    assert await readable.fetchone() == (False,)
