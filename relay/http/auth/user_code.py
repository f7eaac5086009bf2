"""Imports and calls the callable that the setting `httpx.auth` names.

No text here quotes an exception of that code, since its message may contain an argument, which may be a secret.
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

_FLOWS = ("auth_flow", "async_auth_flow", "sync_auth_flow")


class NoEventLoopError(ConfigError):
    """The callable has asked for an event loop in a thread that has none."""


class AuthFactory:
    """The callable `name` with its keyword arguments. Raises ConfigError if it cannot be imported or refuses them."""

    def __init__(self, name: str, arguments_json: str) -> None:
        self.name = name
        self._callable = found = _imported(name)
        self._arguments_json = arguments_json
        #: The class that `name` is. None for a function, of which only a call shows what it makes.
        self.auth_class = found if isinstance(found, type) and issubclass(found, httpx.Auth) else None
        try:
            with contextlib.suppress(ValueError):  # some callables written in C have no signature
                inspect.signature(found).bind(**json.loads(arguments_json))
        except TypeError as error:  # it has only the names of arguments
            raise ConfigError(f"{name} does not accept its arguments: {error}; correct httpx.arguments") from None

    def make(self) -> httpx.Auth:
        """Call it in this thread. Raises ConfigError."""
        name = self.name
        try:
            # Each call gets arguments of its own, since it may change them.
            auth = self._callable(**json.loads(self._arguments_json))
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
            # asyncio has no class for this error.
            lacks_loop = isinstance(error, RuntimeError) and "event loop" in str(error)
            failure = NoEventLoopError if lacks_loop else ConfigError
            raise failure(f"{name} raised {type(error).__name__}; check httpx.arguments, and the code") from None
        if not isinstance(auth, httpx.Auth):
            raise ConfigError(f"{name} returned {type(auth).__name__}; it must return an httpx.Auth")
        own = [flow for flow in _FLOWS if getattr(type(auth), flow) is not getattr(httpx.Auth, flow)]
        if own == ["sync_auth_flow"]:
            # httpx would send the request without any authentication.
            advice = "add auth_flow or async_auth_flow"
            raise ConfigError(f"{name} has only sync_auth_flow, which is never called; {advice}")
        return auth


def _imported(name: str) -> Callable[..., Any]:
    # The module may have been installed since the process began.
    importlib.invalidate_caches()
    try:
        found: object = pkgutil.resolve_name(name)
    except ModuleNotFoundError as error:
        advice = "install it beside the relay, or add its folder to PYTHONPATH"
        raise ConfigError(f"{name} cannot be imported: there is no module {error.name}; {advice}") from None
    except (Exception, SystemExit) as error:  # noqa: BLE001 - as above
        advice = "check the name, and import the module in Python to see the cause"
        raise ConfigError(f"{name} cannot be imported: {type(error).__name__}; {advice}") from None
    if not callable(found):
        raise ConfigError(f"{name} is not callable; name a class or a function that returns an httpx.Auth")
    return found
