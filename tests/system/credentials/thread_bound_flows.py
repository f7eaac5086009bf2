"""Callables for `httpx.auth` whose objects work only in the thread that created them, like SQLite connections."""

import asyncio
import sqlite3
import threading

import httpx

#: A log of ("made" or "freed", thread) entries, which record where each auth object was created and freed.
history = []


class _Stored(httpx.Auth):
    def __init__(self, key):
        self.store, self.key = sqlite3.connect(":memory:"), key
        # Keep a reference to this test's list, so that a late `__del__` does not write to a later test's list.
        self.history = history
        self.history.append(("made", threading.current_thread()))

    def __del__(self):
        self.history.append(("freed", threading.current_thread()))
        self.store.close()

    def signed(self, request):
        [request.headers["X-Key"]] = self.store.execute("SELECT ?", [self.key]).fetchone()
        return request


class Plain(_Stored):
    def auth_flow(self, request):
        yield self.signed(request)


class PlainAndSync(Plain):
    def sync_auth_flow(self, request):
        raise NotImplementedError


class Async(_Stored):
    async def async_auth_flow(self, request):
        yield self.signed(request)


class PlainAndAsync(Plain, Async):
    pass


class PlainWithLoop(httpx.Auth):
    def __init__(self, key):
        self.loop, self.key = asyncio.get_running_loop(), key

    def auth_flow(self, request):
        request.headers["X-Key"] = asyncio.run_coroutine_threadsafe(asyncio.sleep(0, self.key), self.loop).result()
        yield request


def plain(key):
    return Plain(key)


def asynchronous(key):
    return Async(key)


def asynchronous_with_loop(key):
    asyncio.get_running_loop()
    return Async(key)


def basic(key):
    history.append(("made", threading.current_thread()))
    return httpx.BasicAuth("shop", key)


def failing(key):
    history.append(("made", threading.current_thread()))
    raise RuntimeError(key)
