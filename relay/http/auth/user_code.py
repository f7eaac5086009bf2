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


def make_auth(name: str, arguments_json: str) -> httpx.Auth:
    """Return what the callable `name` returns for these keyword arguments. Raises ConfigError."""
    factory, arguments = _imported(name), json.loads(arguments_json)
    try:
        with contextlib.suppress(ValueError):  # some callables written in C have no signature
            inspect.signature(factory).bind(**arguments)
    except TypeError as error:  # it has only the names of arguments
        raise ConfigError(f"{name} does not accept its arguments: {error}; correct httpx.arguments") from None
    try:
        auth = factory(**arguments)
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
        raise ConfigError(f"{name} raised {type(error).__name__}; check httpx.arguments, and the code") from None
    if not isinstance(auth, httpx.Auth):
        raise ConfigError(f"{name} returned {type(auth).__name__}; it must return an httpx.Auth")
    if [flow for flow in _FLOWS if getattr(type(auth), flow) is not getattr(httpx.Auth, flow)] == ["sync_auth_flow"]:
        # httpx would send the request without any authentication.
        raise ConfigError(f"{name} has only sync_auth_flow, which is never called; add auth_flow or async_auth_flow")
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
