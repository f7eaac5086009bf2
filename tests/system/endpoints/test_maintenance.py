"""Background cleanup keeps the jobs of deleted or abandoned endpoints from accumulating."""

import psycopg

from relay.model.error_codes import DisabledCode, parse_disabled_code
from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import add, insert, numbers, set_state, wait_for_status
from tests.support.queries import counts, rows, until, value
from tests.support.receiver import accept, status

OFTEN = {"sweep_s": 0.02}
NO_CHORE = "SELECT NOT EXISTS (SELECT FROM outbox.endpoint_chore)"


async def blocked_by_a_dead_job(installation, connection, receiver) -> tuple[str, int]:
    """Creates an endpoint with two jobs blocked by a dead letter. Returns the endpoint's name and the last job's id."""
    await enable(installation, {"retry": {"max_attempts": 1}}, retention=OFTEN)
    name = await add(connection, "acme", receiver.url(), on_dead="block")
    jobs = [await insert(connection, "acme", number, "order-1") for number in range(3)]
    receiver.responder = status(422)
    await installation.start()
    await wait_for_status(connection, jobs[0], "dead")
    await wait_for_status(connection, jobs[2], "blocked")
    receiver.responder = accept
    return name, jobs[2]


async def test_deleting_an_endpoint_discards_its_dead_and_blocked_jobs(installation, connection, receiver):
    name, _ = await blocked_by_a_dead_job(installation, connection, receiver)

    await connection.execute("SELECT outbox.delete_endpoint('acme', %s)", [name])

    await until(connection, NO_CHORE)
    assert (
        await rows(connection, "SELECT status, discard_reason FROM outbox.job")
        == [("discarded", "endpoint deleted")] * 3
    )


async def test_changing_on_dead_to_skip_unblocks_the_entity(installation, connection, receiver):
    name, last = await blocked_by_a_dead_job(installation, connection, receiver)

    await connection.execute("SELECT outbox.change_endpoint('acme', %s, on_dead => 'skip')", [name])

    await wait_for_status(connection, last, "done")
    assert numbers(receiver.arrivals) == [0, 1, 2]
    await until(connection, NO_CHORE)


async def test_job_committed_after_its_endpoint_was_deleted_is_discarded(installation, database, connection, receiver):
    await enable(installation)
    name = await add(connection, "acme", receiver.url())
    await installation.start()
    async with await psycopg.AsyncConnection.connect(database) as producer:
        late = await insert(producer, "acme")
        await connection.execute("SELECT outbox.delete_endpoint('acme', %s)", [name])
        await until(connection, NO_CHORE)

    await wait_for_status(connection, late, "discarded", "endpoint deleted")
    assert receiver.arrivals == []


async def test_endpoint_jobs_expire_after_30_days_but_destination_jobs_do_not(installation, connection, receiver):
    await enable(installation, retention=OFTEN)
    name = await add(connection, "acme", receiver.url())
    await set_state(connection, "acme", name, "paused")
    await connection.execute("INSERT INTO outbox.job (destination, topic, payload) VALUES ('billing', 't', '{}')")
    old = [await insert(connection, "acme", number, "order-1") for number in range(2)]
    await connection.execute("UPDATE outbox.job SET created_at = now() - interval '31 d'")
    await insert(connection, "acme", 2, "order-1")

    await installation.start()

    await wait_for_status(connection, old[1], "discarded", "expired")
    assert await counts(connection) == {"pending": 2, "discarded": 2}


async def test_endpoint_is_disabled_after_a_long_pause_but_not_a_short_one(installation, connection, receiver):
    await enable(installation, retention=OFTEN)
    for tenant in ("long", "short"):
        await set_state(connection, tenant, await add(connection, tenant, receiver.url()), "paused")
    await connection.execute("UPDATE outbox.endpoint SET state_since = now() - interval '6 d' WHERE tenant = 'long'")

    await installation.start()

    await until(connection, "SELECT state = 'disabled' FROM outbox.endpoint WHERE tenant = 'long'")
    assert await value(connection, "SELECT state FROM outbox.endpoint WHERE tenant = 'short'") == "paused"
    why = await value(connection, "SELECT state_why FROM outbox.endpoint WHERE tenant = 'long'")
    assert parse_disabled_code(why) is DisabledCode.PAUSED_TOO_LONG
