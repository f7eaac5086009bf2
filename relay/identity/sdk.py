"""What holds for every call into a vendor's library: a time limit, no log, and errors in our own words."""

import contextlib
import importlib
import logging
import threading
from collections.abc import Callable, Iterator

from relay.identity.errors import IdentityError
from relay.identity.extras import install_hint

#: Seconds for a connection to a token server, and for each read from it.
TIMEOUT_S = 5.0
#: Seconds after which a call starts no further request, and for which it waits for another thread's call.
CALL_DEADLINE_S = 10.0

_LOGGERS = ("botocore", "google.auth", "google.oauth2", "azure", "msal")
_MODULES = {
    "aws": ("botocore.session",),
    "google": ("google.auth", "requests"),
    "azure": ("azure.identity", "requests"),
}
_importing = threading.Lock()


@contextlib.contextmanager
def sdk_call(extra: str, explain: Callable[[Exception], str]) -> Iterator[None]:
    """Turns whatever the library of `extra` raises into an IdentityError with the sentence that `explain` returns.

    The libraries quote a server's response in their errors and warnings, and it may contain a token. So `explain` must
    not repeat an error's text, the error is not chained, and the libraries' loggers are silenced.
    """
    for name in _LOGGERS:
        logger = logging.getLogger(name)
        logger.propagate = False
        if not logger.handlers:  # without any, Python writes warnings to standard error
            logger.addHandler(logging.NullHandler())
    try:
        # The import of botocore restores Python's warning filters, and so could drop one that requests has just added.
        with _importing:
            for module in _MODULES[extra]:
                importlib.import_module(module)
        yield
    except IdentityError:
        raise
    except ImportError:
        raise IdentityError(install_hint(extra), missing_extra=True) from None
    except Exception as error:  # noqa: BLE001 - a malformed response or file raises KeyError, ValueError and others
        raise IdentityError(explain(error)) from None


@contextlib.contextmanager
def hold_lock(lock: threading.Lock, issuer: str) -> Iterator[None]:
    """Holds `lock`. Raises IdentityError if it stays taken, so that threads do not pile up behind a slow server."""
    if not lock.acquire(timeout=CALL_DEADLINE_S):
        raise IdentityError(f"{issuer} has not answered an earlier request: check that this process can reach it")
    try:
        yield
    finally:
        lock.release()
