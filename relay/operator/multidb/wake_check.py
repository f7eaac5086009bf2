"""Checks that `web.wake_url` points to a replica that accepts `web.wake_token`."""

import contextlib

from relay.config import Settings
from relay.errors import ConfigError
from relay.multidb.wake_client import WakeClient
from relay.operator.check_result import CheckResult

# An invalid database name, so that the test request does not wake any database.
_NO_DATABASE = "-"


async def check_wake(settings: Settings) -> list[CheckResult]:
    """Sends a test wake request to `web.wake_url`, if that is set.

    A failure is only a warning: replicas still find every job by polling sleeping databases, and no replica is running
    before the first deployment.
    """
    try:
        address = settings.resolved_wake_address()
    except ConfigError:  # already reported by the configuration check
        return []
    if address is None:
        return []
    with contextlib.closing(WakeClient(address)) as client:
        failure = await client.wake(_NO_DATABASE)
    if failure is None or failure.is_unknown_database:
        return [CheckResult("wake", "ok", f"a replica at {address.url} accepts wake requests")]
    return [
        CheckResult("wake", "warning", f"{failure.reason}; start a replica, or correct web.wake_url or web.wake_token")
    ]
