"""Common handling for cloud SDK calls: timeouts, silenced SDK logging and sanitized errors."""

import contextlib
import importlib
import logging
import threading
from collections.abc import Callable, Iterator

from relay.identity.errors import IdentityError
from relay.identity.extras import install_hint

#: The connect timeout and the read timeout for token servers, in seconds.
TIMEOUT_S = 5.0
#: A token fetch starts no new request after this many seconds. Also the maximum wait for another thread's fetch.
CALL_DEADLINE_S = 10.0

_LOGGERS = ("botocore", "google.auth", "google.oauth2", "azure", "msal")
_MODULES = {
    "aws": ("botocore.session",),
    "google": ("google.auth", "requests"),
    "azure": ("azure.identity", "requests"),
}
_import_lock = threading.Lock()


@contextlib.contextmanager
def sdk_call(extra: str, explain: Callable[[Exception], str]) -> Iterator[None]:
    """Imports the SDK for `extra`, and converts its exceptions to IdentityError with the message from `explain`.

    SDK errors and warnings quote server responses, which may contain tokens. Therefore `explain` must not include the
    exception's text, the exception is not chained, and the SDK loggers are silenced.
    """
    for name in _LOGGERS:
        logger = logging.getLogger(name)
        logger.propagate = False
        if not logger.handlers:  # without a handler, Python writes warnings to standard error
            logger.addHandler(logging.NullHandler())
    try:
        # Serialize the imports. Importing botocore saves and restores Python's warning filters, which could drop a
        # filter that `requests` is adding in another thread.
        with _import_lock:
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
    """Holds `lock`, or raises IdentityError after a timeout, so that threads do not pile up behind a slow server."""
    if not lock.acquire(timeout=CALL_DEADLINE_S):
        raise IdentityError(f"{issuer} has not answered an earlier request: check that this process can reach it")
    try:
        yield
    finally:
        lock.release()
