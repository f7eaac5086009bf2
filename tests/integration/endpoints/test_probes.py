"""Changing a failing endpoint triggers an immediate probe only within the tenant's `tests_per_hour` quota."""

from collections.abc import Awaitable, Callable

import pytest

from relay.endpoints.scope import TenantScope
from relay.errors import QuotaExceededError
from relay.operator.endpoints import changes, trial
from relay.operator.endpoints.changes import EndpointFields
from tests.integration.endpoints.failing import PROBING, is_loadable
from tests.support.endpoints.rows import URL, create_endpoint, job, with_policy
from tests.support.queries import Connection, rows

GONE = "UPDATE outbox.endpoint SET failing_since = now(), probing = false, state = 'disabled', state_by = 'relay'"
Change = Callable[[TenantScope, str], Awaitable[object]]


async def save_url(scope: TenantScope, name: str) -> None:
    await changes.change(scope, name, EndpointFields(URL))


async def save_headers(scope: TenantScope, name: str) -> None:
    await changes.change(scope, name, EndpointFields(headers={}))


async def pause_and_resume(scope: TenantScope, name: str) -> None:
    await changes.pause(scope, name)
    await changes.resume(scope, name)


@pytest.mark.parametrize(
    ("failure", "change"),
    [
        (PROBING, save_url),
        (PROBING, save_headers),
        (PROBING, pause_and_resume),
        (GONE, changes.resume),
        (GONE, pause_and_resume),
    ],
)
async def test_endpoint_changes_trigger_no_more_probes_than_the_tests_per_hour_quota(
    acme: TenantScope, connection: Connection, failure: str, change: Change
) -> None:
    scope, name, probed = with_policy(acme, tests_per_hour=2), await create_endpoint(acme), []
    await job(connection, "acme")
    for _ in range(4):
        await connection.execute(failure.encode())
        await change(scope, name)
        probed.append(await is_loadable(scope, name))
    assert probed == [True, True, False, False]
    with pytest.raises(QuotaExceededError):
        await trial.send_test(scope, name)


async def test_endpoint_change_over_the_quota_is_saved_but_does_not_move_the_next_probe_earlier(
    acme: TenantScope, connection: Connection
) -> None:
    scope, name = with_policy(acme, tests_per_hour=0), await create_endpoint(acme)
    await job(connection, "acme")
    await connection.execute(PROBING)
    await pause_and_resume(scope, name)
    changed = await changes.change(scope, name, EndpointFields("http://127.0.0.1:9/repaired"))
    assert (changed.url, changed.state) == ("http://127.0.0.1:9/repaired", "active")
    assert "the next try is at 2200-01-01" in changed.why


async def test_resume_over_the_quota_schedules_a_probe_within_probe_cap_s(
    acme: TenantScope, connection: Connection
) -> None:
    name = await create_endpoint(acme)
    await connection.execute(GONE)
    await changes.resume(with_policy(acme, tests_per_hour=0, probe_cap_s=600), name)
    planned = "SELECT probe_at BETWEEN now() + interval '5 min' AND now() + interval '10 min' FROM outbox.endpoint"
    assert await rows(connection, planned) == [(True,)]


async def test_change_that_triggers_no_probe_uses_no_quota(acme: TenantScope, connection: Connection) -> None:
    name = await create_endpoint(acme)
    await save_url(acme, name)
    await pause_and_resume(acme, name)
    await connection.execute(PROBING)
    await changes.change(acme, name, EndpointFields(description="billing"))
    await changes.resume(acme, name)
    await changes.pause(acme, name)
    assert await rows(connection, "SELECT used FROM outbox.tenant_allowance") == []
