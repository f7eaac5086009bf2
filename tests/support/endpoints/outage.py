"""Seeds an endpoint outage with five waiting jobs: acme's endpoint fails, globex's is disabled, initech's works."""

from dataclasses import replace

from relay.endpoints.scope import TenantScope
from tests.support.endpoints.rows import DONE, create_endpoint, job, record_failure
from tests.support.queries import Connection

STATES = "3 endpoints: 1 failing, 1 disabled"
SUMMARY_LINE = f"{STATES}, 5 jobs waiting"
SET_FAILING = "UPDATE outbox.endpoint SET failing_since = now() - interval '2 h', failing_why = %s WHERE tenant = %s"


async def seed_outage(acme: TenantScope, connection: Connection) -> dict[str, str]:
    """Creates the outage's endpoints and jobs, and returns the endpoint names by tenant."""
    names = {each: await create_endpoint(replace(acme, tenant=each)) for each in ("acme", "globex", "initech")}
    await record_failure(
        connection, await job(connection, "acme", {"attempts": "1", "claims": "1"}, entity_key="order-42")
    )
    for _ in range(2):
        await job(connection, "acme", {"status": "'blocked'"}, entity_key="order-42")
    await job(connection, "acme")
    await job(connection, "globex")
    await job(connection, "initech", DONE)
    await connection.execute(SET_FAILING, ("HTTP 503", "acme"))
    await connection.execute(SET_FAILING, ("HTTP 410", "globex"))
    await connection.execute(
        "UPDATE outbox.endpoint SET state = 'disabled', state_by = 'relay' WHERE tenant = 'globex'"
    )
    return names


async def add_failing_endpoints(connection: Connection, tenants: int) -> None:
    """Adds `tenants` more tenants, each with one failing endpoint."""
    await connection.execute(
        "INSERT INTO outbox.endpoint (name, tenant, slot, topics, origin, failing_since, failing_why)"
        " SELECT 'ep.' || lpad(n::text, 20, '0'), 't' || n, 1, '{*}', 'https://example.com', now(), 'no route to host'"
        " FROM generate_series(1, %s) n",
        (tenants,),
    )
