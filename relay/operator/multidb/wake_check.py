"""Checks that `web.wake_url` leads to a replica which accepts the token."""

import contextlib

from relay.config import Settings
from relay.errors import ConfigError
from relay.multidb.wake_client import WakeClient
from relay.operator.check_result import CheckResult

# No database can have this name, so the request wakes none.
_NO_DATABASE = "-"


async def check_wake(settings: Settings) -> list[CheckResult]:
    """Sends a wake request to `web.wake_url`, if that is set.

    A failure is only a warning: visits find every job, and before the first deployment no replica runs.
    """
    try:
        address = settings.resolved_wake_address()
    except ConfigError:  # the check of the configuration reports it
        return []
    if address is None:
        return []
    with contextlib.closing(WakeClient(address)) as client:
        unwoken = await client.wake(_NO_DATABASE)
    if unwoken is None or unwoken.is_unknown_database:
        return [CheckResult("wake", "ok", f"a replica at {address.url} accepts wake requests")]
    return [
        CheckResult("wake", "warning", f"{unwoken.reason}; start a replica, or correct web.wake_url or web.wake_token")
    ]
