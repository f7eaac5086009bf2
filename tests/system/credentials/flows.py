"""Callables for `httpx.auth`, as users might write them."""

import sys

import httpx

#: The auth flow that `Scripted` or `Plain` runs. Each test sets its own.
script = None


class Scripted(httpx.Auth):
    def async_auth_flow(self, request):
        return script(request)


class Plain(httpx.Auth):
    def auth_flow(self, request):
        return script(request)


class Keyed(httpx.Auth):
    def __init__(self, key):
        self.key = key

    def auth_flow(self, request):
        request.headers["X-Key"] = self.key
        yield request


class Raising(Keyed):
    def auth_flow(self, request):
        raise LookupError(self.key)
        yield request


class Choosy(httpx.Auth):
    def auth_flow(self, request):
        if request.headers["Relay-Topic"] == "unknown":
            raise LookupError
        yield request


class OnlySync(httpx.Auth):
    def __init__(self, key):
        self.key = key

    def sync_auth_flow(self, request):
        yield request


def refusing(key):
    raise ValueError(key)


def exiting(key):
    sys.exit(key)
