"""Runs a coroutine as a command: its settings and database, its signals, and its exit code."""

import asyncio
import contextlib
import functools
import logging
import os
import pwd
import resource
import signal
import socket
import sys
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager
from typing import Any, Concatenate, NoReturn, ParamSpec

import click

from relay.cli import event_loop
from relay.cli.printing import database_context, print_notice
from relay.config import Settings, load
from relay.database.connection.errors import DATABASE_ERRORS, to_relay_error
from relay.database.connection.invalid_text import translate_text_errors
from relay.database.connection.pool import Database
from relay.database.schema import migrate
from relay.errors import ConfigError, DatabaseUnavailableError, OutputError, RelayError, SchemaError, StoppedError
from relay.multidb.command_wake import WakeFailures, wake_during
from relay.rules.grace_period import SIGNAL_DEBOUNCE_S
from relay.text.messages import Message

P = ParamSpec("P")
#: The key of `click.Context.meta` that has the value of --database.
DATABASE_META_KEY = "relay.database"
# Enough for any command; a replica needs one more for each request in flight.
_FEWEST_FILES = 32
AsyncCommand = Callable[Concatenate[click.Context, P], Coroutine[Any, Any, int | None]]


def async_command(function: AsyncCommand[P]) -> Callable[P, None]:
    """Runs a coroutine as a command: its result is the exit code, and an error is printed as one sentence."""
    # The kernel ignores a SIGTERM to the first process of a container unless that handles it.
    return _command(function, {signal.SIGTERM: lambda *_: sys.exit(128 + signal.SIGTERM)})


def async_service(function: AsyncCommand[P]) -> Callable[P, None]:
    """Runs a coroutine as a command that runs until it is stopped.

    Until the coroutine sets its own handlers, SIGTERM and SIGINT end the process with code 0, and SIGHUP is ignored.
    """
    # Python would ignore a SystemExit that is raised inside a finalizer, and a platform sends only one SIGTERM.
    end = lambda *_: os._exit(0)  # noqa: E731
    return _command(function, {signal.SIGTERM: end, signal.SIGINT: end, signal.SIGHUP: signal.SIG_IGN})


def _command(
    function: AsyncCommand[P], handlers: Mapping[signal.Signals, Callable[..., object] | signal.Handlers]
) -> Callable[P, None]:
    @click.pass_context
    @functools.wraps(function)
    def command(context: click.Context, /, *args: P.args, **kwargs: P.kwargs) -> None:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        _require_utf8(kwargs.values())
        # An event loop that lacks a file descriptor fails with a traceback.
        if 0 <= (files := resource.getrlimit(resource.RLIMIT_NOFILE)[0]) < _FEWEST_FILES:
            fail(
                RelayError(
                    f"this process may open only {files} files: raise the limit, for example with `ulimit -n 1024`"
                )
            )
        # Without a handler, Python would print what libraries log. `relay run` configures its own log.
        logging.getLogger().addHandler(logging.NullHandler())
        with database_context(context.meta.get(DATABASE_META_KEY, "")):
            try:
                unblock_signals()
                with translate_text_errors(kwargs.items):
                    sys.exit(event_loop.run(function(context, *args, **kwargs)) or 0)
            except (RelayError, *DATABASE_ERRORS) as error:
                fail(to_relay_error(error))

    return command


def unblock_signals() -> None:
    """Delivers the signals that `relay.__main__` blocked during the imports."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM, signal.SIGINT, signal.SIGHUP})


def _require_utf8(values: Iterable[object]) -> None:
    """Raises UsageError for an argument that is not UTF-8; Python passes it on as text that cannot be encoded."""
    for value in values:
        for text in value if isinstance(value, tuple) else (value,):
            if isinstance(text, str) and text != text.encode("utf-8", "replace").decode():
                raise click.UsageError(f"{text.encode('utf-8', 'backslashreplace').decode()} is not UTF-8 text")


@contextlib.contextmanager
def stop_on_signal(stop: asyncio.Event) -> Iterator[None]:
    """Sets `stop` at the first SIGINT or SIGTERM inside the context; one a second later ends the process."""
    loop = asyncio.get_running_loop()
    numbers = [each for each in (signal.SIGINT, signal.SIGTERM) if signal.getsignal(each) is not signal.SIG_IGN]
    timers: list[asyncio.TimerHandle] = []

    def remove_handlers() -> None:
        for number in numbers:
            loop.remove_signal_handler(number)

    def handle() -> None:
        stop.set()
        timers.append(loop.call_later(SIGNAL_DEBOUNCE_S, remove_handlers))

    for number in numbers:
        loop.add_signal_handler(number, handle)
    try:
        yield
    finally:
        for timer in timers:
            timer.cancel()
        remove_handlers()


@contextlib.contextmanager
def report_on_error(progress: Callable[[], str | None]) -> Iterator[None]:
    """Prints what was done before an error or an interruption, and raises it again."""
    try:
        yield
    except Exception:
        if (text := progress()) is not None:
            click.echo(text)
        raise


def require_confirmation(*, dry_run: bool, yes: bool) -> None:
    """Raises click.UsageError if a change needs a confirmation and there is no terminal for it."""
    if not (dry_run or yes or sys.stdin.isatty()):
        raise click.UsageError("cannot ask for confirmation without a terminal: pass --yes, or --dry-run to preview")


def fail(error: RelayError) -> NoReturn:
    """Prints the error on standard error and ends the process with the exit code for its type."""
    if isinstance(error, OutputError) and error.broken_pipe:
        sys.exit(128 + signal.SIGPIPE)
    # A `Message` is not split into lines, since the resulting plain strings would lose its parts.
    for line in [str(error)] if isinstance(str(error), Message) else str(error).splitlines():
        print_notice(line)
    match error:
        case ConfigError():
            sys.exit(2)
        case DatabaseUnavailableError():
            sys.exit(3)
        case SchemaError():
            sys.exit(4)
        case OutputError():
            sys.exit(6)
        case StoppedError():
            sys.exit(128 + signal.SIGINT)
    sys.exit(5)


def load_settings(context: click.Context) -> Settings:
    """Returns the settings from `--config` and the environment. Raises ConfigError."""
    return load(context.obj)


@contextlib.asynccontextmanager
async def open_database(settings: Settings, *, wake: bool = False) -> AsyncIterator[Database]:
    """Opens up to two connections for one command. If that `changes` what replicas should do, it wakes the database.

    Raises DatabaseUnavailableError at once, with the reason, where a pool would keep retrying; and SchemaError if
    this version cannot use the schema.
    """
    comparison = await migrate.compare_schema_version(
        settings.database.current_dsn(), connect_timeout_s=settings.database.connect_timeout_s
    )
    if not comparison.usable:
        raise SchemaError(comparison.message)
    database = Database(
        settings.database.current_dsn,
        name="relay admin",
        pool_size=2,
        prepared_statements=False,
        connect_timeout_s=settings.database.connect_timeout_s,
        statement_timeout_s=settings.database.statement_timeout_s,
        on_warning=print_notice,
    )
    async with keep_awake(settings, enabled=wake), database:
        yield database


def current_actor() -> str:
    """Returns USER@HOST of this process, as the operating system has it."""
    try:
        name = pwd.getpwuid(os.getuid()).pw_name
    except KeyError:  # a container may run under a user id without a name
        name = str(os.getuid())
    return f"{name}@{socket.gethostname()}"


def keep_awake(settings: Settings, *, enabled: bool) -> AbstractAsyncContextManager[None]:
    """Returns a context that keeps a sleeping database awake while the command `changes` it; see `wake_during`."""
    shared = click.get_current_context().meta
    failures = shared.setdefault("relay.wake_failures", WakeFailures(warn=print_notice, declined=click.Abort))
    return wake_during(settings, failures, changes=enabled)
