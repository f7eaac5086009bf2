"""An `httpx.Auth` object is created in the thread that runs its flow."""

import json
import signal
import threading

import pytest

from relay.model.destination import HttpxAuth
from tests.support.modes import modes
from tests.support.waiting import eventually
from tests.system.credentials import thread_bound_flows

FLOWS = thread_bound_flows.__name__
NAMES = (
    "Plain", "PlainAndSync", "PlainWithLoop", "plain",
    "Async", "PlainAndAsync", "asynchronous", "asynchronous_with_loop",
)  # fmt: skip
INSERT = "INSERT INTO outbox.job (topic, destination, payload) SELECT 't', unnest(%s::text[]), '{}'"


@pytest.fixture
def history(monkeypatch):
    monkeypatch.setattr(thread_bound_flows, "history", [])
    return thread_bound_flows.history


def setting(name):
    return HttpxAuth(f"{FLOWS}:{name}", json.dumps({"key": "k"}))


def configure(installation, receiver, key, names=NAMES):
    """Configures one destination per auth callable, at the URL path /NAME, and returns the destination names."""
    destinations = {
        f"shop{number}": {
            "url": receiver.url(f"/{name}"),
            "httpx": {"auth": f"{FLOWS}:{name}", "arguments": {"key": key}},
        }
        for number, name in enumerate(names)
    }
    installation.configure(destinations)
    return list(destinations)


def keys(arrivals):
    return {each.path[1:]: each.headers["X-Key"] for each in arrivals}


@modes("several", without=["endpoint"])
async def test_every_kind_of_auth_callable_delivers_after_startup(mode, receiver):
    destinations = configure(mode.installation, receiver, "k")
    for connection in mode.connections:
        await connection.execute(INSERT, [destinations])
    await mode.start()
    await mode.delivered()
    assert keys(receiver.arrivals) == dict.fromkeys(NAMES, "k")


async def test_every_kind_of_auth_callable_delivers_after_a_reload(installation, receiver, connection):
    configure(installation, receiver, "first")
    replica = await installation.start()
    destinations = configure(installation, receiver, "second")
    replica.signal(signal.SIGHUP)
    await replica.event("configuration_read")
    await connection.execute(INSERT, [destinations])
    assert keys(await receiver.wait_for(len(NAMES))) == dict.fromkeys(NAMES, "second")
    assert await replica.stop() == 0


async def test_check_and_ping_work_with_sync_and_async_auth_factories(installation, receiver):
    names = ("plain", "asynchronous", "asynchronous_with_loop")
    destinations = configure(installation, receiver, "k", names)
    await installation.succeed("sync")
    for command in (["check"], *(["ping", each] for each in destinations)):
        done = await installation.command(*command)
        assert (done.code, "Exception ignored" in done.error) == (0, False), done
    assert keys(receiver.arrivals) == dict.fromkeys(names, "k")


@pytest.mark.parametrize("name", NAMES)
async def test_every_kind_of_auth_callable_can_be_loaded_lazily_by_the_first_attempt(sender, receiver, name):
    await sender.send(receiver.destination(auth=setting(name)), [], b"{}")
    assert [each.headers["X-Key"] for each in receiver.arrivals] == ["k"]


@pytest.mark.parametrize("name", ["Plain", "plain", "Async"])
async def test_auth_object_is_created_once_and_freed_in_the_same_thread(sender, receiver, history, name):
    assert sender.authenticators.load(receiver.destination(auth=setting(name))) is None
    sender.configure([])
    await eventually(lambda: len(history) > 1)
    thread = history[0][1]
    assert history == [("made", thread), ("freed", thread)]


async def test_async_auth_object_is_freed_in_the_worker_thread_and_recreated_on_the_loop(sender, receiver, history):
    sender.authenticators.load(receiver.destination(auth=setting("asynchronous")))
    thread = history[0][1]
    assert history == [("made", thread), ("freed", thread), ("made", threading.current_thread())]
    await eventually(lambda: not thread.is_alive())


@pytest.mark.parametrize("name", ["basic", "failing"])
async def test_factory_that_fails_or_returns_built_in_auth_runs_once_and_keeps_no_thread(
    sender, receiver, history, name
):
    sender.authenticators.load(receiver.destination(auth=setting(name)))
    [(_, thread)] = history
    await eventually(lambda: not thread.is_alive())
