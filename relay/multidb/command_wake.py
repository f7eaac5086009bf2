"""Wakes the database that a command changes, since no replica notices a change in one that sleeps."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from relay.config import Settings
from relay.errors import ConfigError
from relay.tasks import cancel

if TYPE_CHECKING:
    from relay.multidb.wake_client import WakeFailure

# A long command makes jobs due step by step, and a snapshot even waits for their delivery.
_EVERY_S = 1.0


@dataclass(slots=True)
class WakeFailures:
    """The failed wake requests of one command, in all its databases.

    `warn` prints a sentence. `declined` is the exception that is raised when the user refuses a confirmation.
    """

    warn: Callable[[str], None]
    declined: type[Exception]
    has_warned: bool = False
    # Ends the final requests. Otherwise an address that does not answer would cost its timeout for each of a thousand
    # databases.
    has_given_up: bool = False


@contextlib.asynccontextmanager
async def wake_during(settings: Settings, failures: WakeFailures, *, changes: bool) -> AsyncIterator[None]:
    """Sends a wake request to `web.wake_url`, if that is set, each second and at the end; none unless it `changes`.

    The first failure of a command prints a warning, and no failure changes the command's exit code.
    """
    if not (changes and settings.web.wake_url):
        yield
        return
    repeating = asyncio.create_task(_repeat(settings, failures))
    may_have_changed = False
    try:
        yield
        may_have_changed = True
    except Exception as error:
        # A change that fails may have committed a part.
        may_have_changed = not isinstance(error, failures.declined)
        raise
    finally:
        await cancel([repeating])
        if may_have_changed and not failures.has_given_up and (unwoken := await _wake(settings, failures)):
            failures.has_given_up |= not unwoken.is_unknown_database


async def _repeat(settings: Settings, failures: WakeFailures) -> None:
    while True:
        await asyncio.sleep(_EVERY_S)
        await _wake(settings, failures)


async def _wake(settings: Settings, failures: WakeFailures) -> "WakeFailure | None":
    if (unwoken := await _send(settings)) and not failures.has_warned:
        failures.has_warned = True
        failures.warn(f"warning: the wake request failed, so the change may wait for the next visit: {unwoken.reason}")
    return unwoken


async def _send(settings: Settings) -> "WakeFailure | None":
    from relay.multidb.wake_client import WakeClient, WakeFailure  # noqa: PLC0415 - most commands send no request

    try:
        address = settings.resolved_wake_address()
    except ConfigError as error:
        return WakeFailure(str(error).splitlines()[0])
    if address is None:
        return None
    with contextlib.closing(WakeClient(address)) as client:
        return await client.wake(settings.database.name)
