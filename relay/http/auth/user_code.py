"""Imports and calls the user-supplied class or function named by the `httpx.auth` setting.

Errors report only the type of an exception from user code, because its message may contain a secret argument.
"""

import contextlib
import importlib
import inspect
import json
import pkgutil
from collections.abc import Callable
from typing import Any

import httpx

from relay.errors import ConfigError

_FLOW_METHODS = ("auth_flow", "async_auth_flow", "sync_auth_flow")


class NoEventLoopError(ConfigError):
    """The `httpx.auth` callable needs an event loop, but was called in a thread without one."""


class AuthFactory:
    """The imported `httpx.auth` callable and its keyword arguments.

    Raises ConfigError if `name` cannot be imported, or if the arguments do not match its signature.
    """

    def __init__(self, name: str, arguments_json: str) -> None:
        self.name = name
        self._callable = target = _import_callable(name)
        self._arguments_json = arguments_json
        #: The callable, if it is an `httpx.Auth` subclass. None for a function, whose result type is not yet known.
        self.auth_class = target if isinstance(target, type) and issubclass(target, httpx.Auth) else None
        try:
            with contextlib.suppress(ValueError):  # some callables written in C have no signature
                inspect.signature(target).bind(**json.loads(arguments_json))
        except TypeError as error:  # safe to report: the message contains argument names, but no values
            raise ConfigError(f"{name} does not accept its arguments: {error}; correct httpx.arguments") from None

    def make(self) -> httpx.Auth:
        """Creates the `httpx.Auth` in the current thread. Raises ConfigError on failure."""
        name = self.name
        try:
            # Parse the arguments again for every call, because the callable may modify them.
            auth = self._callable(**json.loads(self._arguments_json))
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
            # asyncio has no dedicated exception class for a missing event loop, so match the message.
            needs_loop = isinstance(error, RuntimeError) and "event loop" in str(error)
            error_type = NoEventLoopError if needs_loop else ConfigError
            raise error_type(f"{name} raised {type(error).__name__}; check httpx.arguments, and the code") from None
        if not isinstance(auth, httpx.Auth):
            raise ConfigError(f"{name} returned {type(auth).__name__}; it must return an httpx.Auth")
        overridden = [flow for flow in _FLOW_METHODS if getattr(type(auth), flow) is not getattr(httpx.Auth, flow)]
        if overridden == ["sync_auth_flow"]:
            # httpx.AsyncClient ignores sync_auth_flow, and would send the request unauthenticated.
            advice = "add auth_flow or async_auth_flow"
            raise ConfigError(f"{name} has only sync_auth_flow, which is never called; {advice}")
        return auth


def _import_callable(name: str) -> Callable[..., Any]:
    # Clear the import caches, because the module may have been installed after this process started.
    importlib.invalidate_caches()
    try:
        target: object = pkgutil.resolve_name(name)
    except ModuleNotFoundError as error:
        advice = "install it beside the relay, or add its folder to PYTHONPATH"
        raise ConfigError(f"{name} cannot be imported: there is no module {error.name}; {advice}") from None
    except (Exception, SystemExit) as error:  # noqa: BLE001 - importing user code may raise anything
        advice = "check the name, and import the module in Python to see the cause"
        raise ConfigError(f"{name} cannot be imported: {type(error).__name__}; {advice}") from None
    if not callable(target):
        raise ConfigError(f"{name} is not callable; name a class or a function that returns an httpx.Auth")
    return target
