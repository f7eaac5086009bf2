"""Bulk-loads endpoints into a database, connected as the database's owner.

Tenant N is named `t-N`, and has five endpoints. In a `broken` population, the first endpoint of each even-numbered
tenant has been failing for a day, and has a backlog. Each tenant `solo-N` has one endpoint. Each tenant `host-N` has
one endpoint on its own host.
"""

import base64
import hashlib
from collections.abc import Iterator
from dataclasses import dataclass

from psycopg import AsyncConnection

from benchmarks.kit.tls import hostname
from benchmarks.tenants.ledger import webhook_secret
from benchmarks.tenants.receivers import Receivers
from relay.config.endpoints.keyring import Keyring
from relay.model.endpoints import Credentials, SigningSecret
from tests.support.endpoints.installation import KEY

ENDPOINTS_PER_TENANT = 5
#: The only topic in the endpoint catalog. No configured destination subscribes to it.
TOPIC = "order.paid"
PROBE_CAP_S = 3_600
#: During a long outage, replicas align probes to common times that are this many seconds apart.
PROBE_STEP_S = 30
_BACKLOG = 20

_COPY = "COPY outbox.endpoint (name, tenant, slot, topics, origin, key_id, sealed) FROM STDIN"
_BREAK = """
UPDATE outbox.endpoint
   SET failures = 10, probing = true, failing = true, failing_why = 'connect', failed_for_s = 86400,
       failing_since = now() - interval '1 day', failed_at = now(), probe_at = now()
 WHERE origin = ANY (%s)
"""
_BACKLOGS = """
INSERT INTO outbox.job (destination, tenant, topic, entity_key, created_at, run_at, payload)
SELECT e.name, e.tenant, %(topic)s, 'old-' || n / 2, t.at, t.at,
       json_build_object('owner', e.tenant, 'entity', 'old-' || n / 2, 'n', n)
  FROM generate_series(0, %(jobs)s - 1) AS n
 CROSS JOIN outbox.endpoint e
 CROSS JOIN LATERAL (SELECT now() - interval '1 day' + (n + random()) * interval '1 h') AS t (at)
 WHERE e.probing
 ORDER BY t.at
"""
_PLAN_PROBES = """
UPDATE outbox.endpoint e
   SET probe_at = p.at, retry_at = p.at
  FROM (SELECT name, now() + (row_number() OVER (ORDER BY name) %% %(steps)s) * %(step_s)s * interval '1 s'
          FROM outbox.endpoint
         WHERE probing) AS p (name, at)
 WHERE e.name = p.name
"""


@dataclass(frozen=True)
class Population:
    """The number of tenants of each kind in a database, and whether some of their endpoints are failing."""

    tenants: int
    solos: int
    broken: bool
    hosts: int = 0

    def working(self, tenant: int) -> range:
        """Returns the slot numbers of a tenant's working endpoints."""
        return range(2 if self.broken and tenant % 2 == 0 else 1, ENDPOINTS_PER_TENANT + 1)


#: The baseline population, which has ten endpoints.
TEN_ENDPOINTS = Population(tenants=1, solos=5, broken=False)


async def seed(connection: AsyncConnection, population: Population, receivers: Receivers) -> None:
    """Inserts the endpoints, and a backlog for each failing endpoint."""
    keyring = Keyring([base64.b64decode(KEY)])
    async with connection.cursor().copy(_COPY) as copy:
        for tenant, slot, origin in _endpoints(population, receivers):
            path = f"/{tenant}/{slot}"
            name = "ep." + hashlib.sha1(path.encode(), usedforsecurity=False).hexdigest()[:20]
            sealed = keyring.seal(name, tenant, Credentials(origin + path, (), (SigningSecret(webhook_secret(path)),)))
            await copy.write_row((name, tenant, slot, "{*}", origin, *sealed))
    await connection.execute(_BREAK, ([receivers.hanging, receivers.refusing],))
    await insert_without_triggers(connection, _BACKLOGS, topic=TOPIC, jobs=_BACKLOG)


async def plan_probes(connection: AsyncConnection) -> None:
    """Spreads the probes of the failing endpoints over the next `PROBE_CAP_S` seconds."""
    await connection.execute(_PLAN_PROBES, {"steps": PROBE_CAP_S // PROBE_STEP_S, "step_s": PROBE_STEP_S})


async def insert_without_triggers(connection: AsyncConnection, insert: str, **parameters: object) -> None:
    """Inserts already routed jobs with triggers disabled, and then vacuums and analyzes as autovacuum would."""
    async with connection.transaction():
        await connection.execute("SET LOCAL session_replication_role = replica")
        await connection.execute(insert.encode(), parameters)
    await connection.execute("VACUUM ANALYZE outbox.job, outbox.endpoint")


def _endpoints(population: Population, receivers: Receivers) -> Iterator[tuple[str, int, str]]:
    origins = receivers.working
    for number in range(population.tenants):
        for slot in range(1, ENDPOINTS_PER_TENANT + 1):
            origin = origins[(ENDPOINTS_PER_TENANT * number + slot) % len(origins)]
            if slot not in population.working(number):
                origin = receivers.hanging if number % 4 else receivers.refusing
            yield f"t-{number}", slot, origin
    for number in range(population.solos):
        yield f"solo-{number}", 1, origins[number % len(origins)]
    for number in range(population.hosts):
        yield f"host-{number}", 1, f"https://{hostname(number)}:{receivers.hosts_port}"
