"""A change to an endpoint also applies to the jobs that a replica claimed before the change."""

import asyncio

import pytest
from standardwebhooks import Webhook, WebhookVerificationError

from relay.engine.deliver.recheck import VALID_S
from tests.support.endpoints.installation import enable
from tests.support.endpoints.tenants import SECRET, add, numbers
from tests.support.queries import rows, until
from tests.support.responders import ResponseBarrier
from tests.support.waiting import eventually

FAST, JOBS = 40, 100
CHANGES = {
    "url": "SELECT outbox.change_endpoint('url', %(name)s, url => %(url)s)",
    "headers": """SELECT outbox.change_endpoint('headers', %(name)s, headers => '{"X-New": "1"}')""",
    "filter": """SELECT outbox.change_endpoint('filter', %(name)s, filter => '{"path": "$.n", "eq": 0}')""",
    "pause": "SELECT outbox.change_endpoint('pause', %(name)s, state => 'paused')",
    "delete": "SELECT outbox.delete_endpoint('delete', %(name)s)",
}
BACKLOG = """
INSERT INTO outbox.job (tenant, topic, entity_key, payload)
SELECT %s, 'order.paid', 'order-' || mod(n, 50), jsonb_build_object('n', n) FROM generate_series(1, %s) AS n
"""
# Each endpoint has claimed more jobs than its four slots can start.
PREFETCHED = """
SELECT count(*) = %s
  FROM (SELECT FROM outbox.job WHERE status = 'running' GROUP BY tenant HAVING count(*) > 4) AS tenants
"""
FINISHED = """
SELECT bool_and(status IN ('done', 'discarded') OR tenant = 'pause' AND status <> 'running') FROM outbox.job
"""


def is_signed_with_old_secret(arrival):
    try:
        Webhook(SECRET).verify(arrival.body, dict(arrival.headers))
    except WebhookVerificationError:
        return False
    return True


@pytest.mark.slow
async def test_no_request_starts_with_old_settings_a_second_after_a_change(installation, connection, receiver):
    def sent_to(tenant):
        return [each for each in receiver.arrivals if each.path == f"/{tenant}"]

    await enable(installation, {"max_in_flight": 4})
    tenants = [*CHANGES, "secret"]
    names = {tenant: await add(connection, tenant, receiver.url(f"/{tenant}")) for tenant in tenants}
    for tenant in tenants:
        await connection.execute(BACKLOG, [tenant, JOBS])
    # The receiver is fast at first, so that the replica prefetches jobs.
    receiver.responder = barrier = ResponseBarrier(lambda arrival: len(sent_to(arrival.path[1:])) > FAST)
    await installation.start()
    await eventually(lambda: all(sum(each.ended is None for each in sent_to(t)) == 4 for t in tenants), "the stall")
    await until(connection, PREFETCHED, len(tenants))

    for tenant, change in CHANGES.items():
        await connection.execute(change, {"name": names[tenant], "url": receiver.url("/new")})
    assert (await installation.command("endpoint", "rotate", names["secret"], "--now")).code == 0
    await asyncio.sleep(VALID_S)
    before = len(receiver.arrivals)
    barrier.release()
    await until(connection, FINISHED)

    late = receiver.arrivals[before:]
    assert {each.path for each in late} == {"/new", "/headers", "/secret"}
    assert all("X-New" in each.headers for each in late if each.path == "/headers")
    assert not any(is_signed_with_old_secret(each) for each in late if each.path == "/secret")
    assert all(is_signed_with_old_secret(each) for each in late if each.path == "/new")
    moved = [*sent_to("url"), *sent_to("new")]
    assert sorted(numbers(moved)) == [*range(1, JOBS + 1)]
    assert all(numbers(moved).index(n) < numbers(moved).index(n + 50) for n in range(1, 51))
    assert await rows(connection, "SELECT max(attempts) FROM outbox.job") == [(1,)]
