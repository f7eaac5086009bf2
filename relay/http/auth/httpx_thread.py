"""Runs the steps of a plain `auth_flow` in a thread, since they may block. httpx would run them in the event loop.

A destination has one thread, so its `httpx.Auth` need not be thread-safe, and a provider that hangs costs one thread.
Each `httpx.Auth` is made in the thread that runs its flow, since what it opens, such as SQLite, may work in no other.
"""

import asyncio
import contextlib
import contextvars
import threading
import weakref
from collections import deque
from collections.abc import AsyncGenerator, Callable, Generator
from concurrent.futures import Future
from typing import TypeVar

import httpx

from relay.errors import ConfigError
from relay.http.auth.user_code import AuthFactory, NoEventLoopError

_NEVER_BLOCK = (httpx.Auth, httpx.BasicAuth, httpx.DigestAuth, httpx.NetRCAuth)
_NO_AUTH = httpx.Auth()

_Call = Callable[[], None]
_T = TypeVar("_T")


def make_auth(factory: AuthFactory, loop: asyncio.AbstractEventLoop | None) -> httpx.Auth:
    """Return what `factory` makes, with a thread unless it is one of httpx's own or was written for an event loop.

    `loop` will run the attempts; it is None if the caller is in that loop's thread. Blocks, and raises ConfigError.

    A function may block, so it is called in a new thread first. If its result then turns out to belong to the event
    loop, or if it has asked for that loop, it is called again there.
    """
    if factory.auth_class in _NEVER_BLOCK:
        return factory.make()
    if factory.auth_class is None or factory.auth_class.async_auth_flow is httpx.Auth.async_auth_flow:
        with contextlib.suppress(NoEventLoopError):
            if (auth := _made_in_thread(factory)) is not None:
                return auth
    auth = factory.make() if loop is None else _result(factory.make, loop.call_soon_threadsafe)
    return _unblocking(auth, _Worker())


def _made_in_thread(factory: AuthFactory) -> httpx.Auth | None:
    """Return None for an object with `async_auth_flow`, which is then freed in the thread that has made it."""

    def make() -> httpx.Auth | None:
        auth = factory.make()
        return _unblocking(auth, worker) if _is_plain(auth) else None

    def start(call: _Call) -> None:
        try:
            worker.add(call, urgent=True)
        except RuntimeError:
            raise ConfigError(f"no thread can be started for {factory.name}; raise the limit of processes") from None

    worker, made = _Worker(), None
    try:
        made = _result(make, start)
    finally:
        if not isinstance(made, _Threaded):
            worker.close()
    return made


def _is_plain(auth: httpx.Auth) -> bool:
    return getattr(auth.async_auth_flow, "__func__", None) is httpx.Auth.async_auth_flow


def _unblocking(auth: httpx.Auth, worker: "_Worker") -> httpx.Auth:
    return _Threaded(auth, worker) if _is_plain(auth) and type(auth) not in _NEVER_BLOCK else auth


def _result(function: Callable[[], _T], start: Callable[[_Call], object]) -> _T:
    """Have `start` run the function in another thread, and wait for what it returns or raises."""
    future = Future[_T]()

    def call() -> None:
        try:
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - `result` raises it again
            future.set_exception(error)

    start(call)
    return future.result()


class _Worker:
    """Runs calls one at a time. Unlike an executor, it lets the process exit while one hangs, and can forget a call."""

    def __init__(self) -> None:
        #: What the calls use. The thread lets go of it at its end, so that a `__del__` runs there too.
        self.auth = _NO_AUTH
        self._urgent = deque[_Call]()
        self._others = deque[_Call]()
        self._changed = threading.Condition()
        self._has_thread = self._is_closed = False

    def add(self, call: _Call, *, urgent: bool) -> None:
        """`call` must not raise. Raises RuntimeError if the thread cannot be started."""
        if not self._has_thread:
            threading.Thread(target=self._work, name="httpx.auth", daemon=True).start()
            self._has_thread = True
        with self._changed:
            (self._urgent if urgent else self._others).append(call)
            self._changed.notify()

    def withdraw(self, call: _Call) -> bool:
        """Forget a call unless it has begun; return whether it was forgotten."""
        with self._changed:
            for calls in (self._urgent, self._others):
                if call in calls:
                    calls.remove(call)
                    return True
        return False

    def close(self) -> None:
        """End the thread after the calls that wait."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()

    def _work(self) -> None:
        while call := self._next():
            call()
            del call  # an idle thread must keep no payload in memory
        self.auth = _NO_AUTH

    def _next(self) -> _Call | None:
        with self._changed:
            self._changed.wait_for(lambda: self._urgent or self._others or self._is_closed)
            calls = self._urgent or self._others
            return calls.popleft() if calls else None


class _Threaded(httpx.Auth):
    def __init__(self, auth: httpx.Auth, worker: _Worker) -> None:
        self._worker = worker
        worker.auth = auth
        # A reload may remove the destination while its attempts still need the thread.
        finalizer = weakref.finalize(self, worker.close)
        # At the exit, the thread would run a `__del__` while the interpreter shuts down.
        finalizer.atexit = False

    async def async_auth_flow(self, request: httpx.Request) -> AsyncGenerator[httpx.Request, httpx.Response]:
        """Unlike httpx's own method it reads no body, since the relay's requests and responses are in memory."""
        flow = _Flow(self._worker, self._steps(request))
        try:
            response = None
            while following := await flow.step(response):
                response = yield following
        finally:
            flow.close()

    def _steps(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response, None]:
        # `auth_flow` may be a function that blocks before it returns a generator.
        yield from self._worker.auth.auth_flow(request)


class _Flow:
    """One run of `auth_flow`. Only the worker's thread runs its code, `finally` included."""

    def __init__(self, worker: _Worker, steps: Generator[httpx.Request, httpx.Response, None]) -> None:
        self._worker = worker
        self._steps = steps
        self._context = contextvars.copy_context()
        self._is_open = False
        self._error: BaseException | None = None

    async def step(self, response: httpx.Response | None) -> httpx.Request | None:
        """Return the flow's next request, or None at its end. Raises what the flow raises."""
        loop = asyncio.get_running_loop()
        stepped: asyncio.Future[httpx.Request | None] = loop.create_future()

        def finish(request: httpx.Request | None) -> None:
            if not stepped.cancelled():
                stepped.set_result(request)

        def call() -> None:
            request = self._context.run(self._advance, response)
            with contextlib.suppress(RuntimeError):  # the event loop has been closed
                loop.call_soon_threadsafe(finish, request)

        # Behind the slow first steps of other jobs, one that was accepted would miss its deadline and be sent again.
        self._worker.add(call, urgent=response is not None)
        try:
            request = await stepped
        except asyncio.CancelledError:
            self._is_open |= not self._worker.withdraw(call)
            raise
        self._is_open = request is not None
        try:
            if self._error is not None:
                raise self._error
        finally:
            self._error = None  # its traceback refers to this object
        return request

    def close(self) -> None:
        """End a flow that has begun, without waiting for it."""
        if self._is_open:
            self._worker.add(self._close, urgent=True)

    def _advance(self, response: httpx.Response | None) -> httpx.Request | None:
        try:
            if response is None:
                return next(self._steps)
            with contextlib.suppress(StopIteration):
                return self._steps.send(response)
        except BaseException as error:  # noqa: BLE001 - `step` raises it again
            self._error = error
        return None

    def _close(self) -> None:
        with contextlib.suppress(BaseException):  # the attempt has its result, and the message may contain a secret
            self._context.run(self._steps.close)
