"""The recipes in docs/produce/bodies.md, with a captured table and real moto (SQS) and Meilisearch servers."""

import asyncio
import json
import signal

import httpx
import pytest
import yaml
from aiohttp import web
from botocore.session import Session

from tests.release.identity import services
from tests.release.identity.server_process import run_server
from tests.support.installation import Installation
from tests.support.markdown import snippet
from tests.support.meilisearch import MASTER_KEY, Meilisearch
from tests.support.queries import rows, until, value

PAGE = "docs/produce/bodies.md"
KEY, KEY_SECRET = "AKIAWRITER0000000000", "secret-of-the-writer"
DONE = "SELECT bool_and(status = 'done') FROM outbox.job"
WRITE = "INSERT INTO orders VALUES (%s, %s) ON CONFLICT (id) DO UPDATE SET version = excluded.version"
# The spaces, non-ASCII characters and length of these ids would be invalid in an SQS message group id.
IDS = ["1", "a b", 'Zürich "東京"', "x" * 200]


@pytest.fixture(scope="module")
def sqs(sandbox, tmp_path_factory):
    with run_server(sandbox, services.moto(), services.MOTO_PORT, tmp_path_factory.mktemp("moto") / "log") as url:
        client = Session().create_client(
            "sqs", "eu-west-1", endpoint_url=url, aws_access_key_id=KEY, aws_secret_access_key=KEY_SECRET
        )
        yield client
        client.close()


@pytest.fixture
def queue(sqs):
    url = sqs.create_queue(QueueName="orders.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    yield url
    sqs.delete_queue(QueueUrl=url)


@pytest.fixture
async def client():
    async with httpx.AsyncClient(timeout=60) as client:
        yield client


@pytest.fixture
async def meilisearch(sandbox, tmp_path):
    async with Meilisearch(sandbox, tmp_path) as server:
        yield server


@pytest.fixture
async def installation(sandbox, tmp_path, database, connection):
    installation = Installation(sandbox, tmp_path, database)
    installation.environment |= {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": KEY_SECRET}
    await connection.execute("CREATE TABLE orders (id text PRIMARY KEY, version int); SELECT outbox.capture('orders')")
    yield installation
    # pytest shows this output if the test fails, because a timeout alone does not explain what the replicas did.
    for replica in installation.replicas:
        print(*replica.events[-30:], sep="\n")  # noqa: T201
    await installation.close()
    await connection.execute("DROP TABLE orders; DROP SCHEMA outbox_capture CASCADE")


async def follow_sqs_recipe(installation, url, queue, **groups):
    recipe = yaml.safe_load(snippet(PAGE, "sqs"))["destinations"]["queue"]
    recipe["requests"]["*"]["body"]["QueueUrl"] = queue
    installation.configure({"queue": {**recipe, "url": url, "secrets": []}}, **groups)
    assert (await installation.command("sync")).code == 0


def drain(sqs, queue):
    """Returns the bodies of all messages, as a consumer gets them."""
    bodies = []
    while messages := sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10).get("Messages"):
        bodies += [each["Body"] for each in messages]
        handles = [{"Id": str(n), "ReceiptHandle": each["ReceiptHandle"]} for n, each in enumerate(messages)]
        sqs.delete_message_batch(QueueUrl=queue, Entries=handles)
    return bodies


async def test_row_changes_reach_a_fifo_queue_once_and_in_order_despite_a_killed_replica(
    installation, connection, receiver, client, sqs, queue
):
    stored, killed = asyncio.Event(), asyncio.Event()

    async def forward(arrival):
        """Delays SQS responses until the replica is killed, so that jobs already in the queue are sent again."""
        response = await client.post(sqs.meta.endpoint_url, content=arrival.body, headers=dict(arrival.headers))
        if len(receiver.arrivals) > 20:
            stored.set()
            await killed.wait()
        return web.Response(status=response.status_code, body=response.content)

    receiver.responder = forward
    await follow_sqs_recipe(installation, receiver.url("/"), queue, replica={"lease_s": 20}, defaults={"deadline_s": 8})
    await connection.cursor().executemany(WRITE, [(key, version) for version in range(15) for key in IDS])
    await connection.execute("DELETE FROM orders")
    victim = await installation.start("victim")
    await stored.wait()
    victim.signal(signal.SIGKILL)
    await victim.ended()
    killed.set()
    await installation.start("survivor")
    await until(connection, DONE)

    bodies = drain(sqs, queue)
    assert len(receiver.arrivals) > len(bodies)
    assert sorted(bodies) == sorted(text for (text,) in await rows(connection, "SELECT payload::text FROM outbox.job"))
    for key in IDS:
        changes = [(each["op"], each["row"]["version"]) for each in map(json.loads, bodies) if each["key"]["id"] == key]
        assert changes == [("created", 0), *(("updated", version) for version in range(1, 15)), ("deleted", 14)]


async def test_sqs_deduplicates_a_redriven_job(installation, connection, sqs, queue):
    await follow_sqs_recipe(installation, f"{sqs.meta.endpoint_url}/", queue)
    await connection.execute(WRITE, ["1", 0])
    await installation.start()
    await until(connection, DONE)
    job = await value(connection, "SELECT id FROM outbox.job")
    await installation.command("dead", "redrive", str(job), "--force", "--yes")
    await until(connection, "SELECT status = 'done' AND claims = 2 FROM outbox.job")
    assert len(drain(sqs, queue)) == 1


async def test_webhook_gets_all_changes_and_meilisearch_indexes_only_rows_with_valid_ids(
    installation, connection, receiver, meilisearch
):
    recipe = yaml.safe_load(snippet(PAGE, "search"))["destinations"]
    url = recipe["search"]["url"].replace("https://search.internal", meilisearch.url)
    installation.environment |= {"MEILISEARCH_KEY": MASTER_KEY}
    installation.configure(
        {
            "billing": {"url": receiver.url(), "topics": recipe["billing"]["topics"]},
            "search": {**recipe["search"], "url": url, "secrets": []},
        }
    )
    await installation.command("sync")
    await connection.cursor().executemany(WRITE, [("1", 0), ("2", 0), ("1", 1)])
    await connection.execute("DELETE FROM orders WHERE id = '2'")
    await installation.start()
    await until(connection, DONE)
    await connection.execute(WRITE, ["a b", 0])
    await until(connection, DONE)

    assert await meilisearch.documents("orders") == [{"id": "1", "version": 1}]
    assert await meilisearch.errors() == ["invalid_document_id"]
    sent = await rows(connection, "SELECT payload::text FROM outbox.job WHERE destination = 'billing'")
    assert sorted((each.body.decode(),) for each in receiver.arrivals) == sorted(sent)
