"""Makes a forked `relay` command give up on a locked table after half a second instead of 75 s."""

import contextlib
from collections.abc import Iterator

import pytest

from relay.database.schema import apply, migrate
from relay.runtime import run, startup_migration
from tests.support.forkserver import WRAPPER_VARIABLE

#: The environment variables that enable `shorten` in a forked command.
SHORT_LOCK_TRIES = {WRAPPER_VARIABLE: f"{__name__}:shorten"}
#: Like `SHORT_LOCK_TRIES`, but `relay run` also gives up on an unreachable database after half a second.
SHORT_STARTUP = {WRAPPER_VARIABLE: f"{__name__}:shorten_startup"}
#: Makes `relay run --migrate` log a wait without a lock timeout as blocked after 0.1 s instead of 90 s.
SHORT_BLOCKED_WAIT = {WRAPPER_VARIABLE: f"{__name__}:shorten_blocked_wait"}


@contextlib.contextmanager
def shorten() -> Iterator[None]:
    """Lowers the number of lock attempts and their timeout."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(apply, "_LOCK_TRIES", 1)
        patch.setattr(migrate, "LOCK_TIMEOUT_S", 0.5)
        yield


@contextlib.contextmanager
def shorten_startup() -> Iterator[None]:
    with shorten(), pytest.MonkeyPatch.context() as patch:
        patch.setattr(run, "STARTUP_TIMEOUT_S", 0.5)
        yield


@contextlib.contextmanager
def shorten_blocked_wait() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(startup_migration, "_BLOCKED_AFTER_S", 0.1)
        yield
