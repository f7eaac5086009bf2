"""The sender stays within its connection budget, and distinguishes local resource shortages from receiver errors."""

import asyncio
import errno
import os
import socket
import ssl
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import NoReturn

import pytest

from relay.errors import ShortageError
from relay.http.connections import dial
from relay.http.connections.resolver import Resolver
from relay.http.resources.exhaustion import as_exhaustion_error, raise_if_no_port
from relay.http.resources.limits import memory_limit_bytes
from relay.http.sender import Sender
from relay.model.delivery import Response
from relay.model.destination import OAuth2
from tests.support.receiver import HEADERS, keep_responding, raw_receiver
from tests.support.waiting import eventually
from tests.unit.http.resolver import FakeResolver, send

PATIENCE_S = 30


def no_descriptor(*_arguments: object, **_options: object) -> NoReturn:
    raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))


async def test_longest_idle_connection_is_closed_when_the_budget_is_full(names: FakeResolver) -> None:
    async with Sender(8) as sender, raw_receiver(keep_responding) as receiver:
        for number in (*range(8), 0, 8):
            assert isinstance(await send(sender, receiver, f"{number}.test"), Response)
        await asyncio.wait_for(receiver.connections[1].lost.wait(), PATIENCE_S)
        assert [each.number for each in receiver.connections if each.lost.is_set()] == [2]
        assert (len(names.asked), sender.pool.busy, len(sender.pool.idle)) == (9, 0, 8)


async def test_connection_closed_by_the_receiver_is_removed_from_the_pool(sender: Sender) -> None:
    async with raw_receiver(keep_responding) as receiver:
        await sender.send(receiver.destination(), HEADERS, b"{}")
        assert len(sender.pool.idle) == 1
    await eventually(lambda: not sender.pool.idle, every_s=0)


@pytest.mark.linux
async def test_addresses_are_tried_sequentially_without_spare_sockets(
    names: FakeResolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dial, "STAGGER_S", 3_600.0)
    async with Sender(8) as sender, raw_receiver(keep_responding) as receiver:
        with (
            socket.create_server(("127.0.0.6", receiver.port), backlog=0) as silent,
            socket.create_connection(silent.getsockname()),
        ):
            names.records["slow.test"] = ["127.0.0.6", "127.0.0.1"]
            monkeypatch.setattr(dial.random, "sample", lambda addresses, _number: addresses)
            result = await send(sender, receiver, "slow.test", deadline_s=PATIENCE_S, connect_timeout_s=PATIENCE_S)
    assert isinstance(result, Response)


async def test_1000_hung_dns_lookups_do_not_delay_a_new_lookup(names: FakeResolver) -> None:
    resolver = Resolver(16_384)
    hanging = [asyncio.create_task(resolver.resolve(f"hangs.{number}.test")) for number in range(1_000)]
    await asyncio.sleep(0)
    assert await resolver.resolve("new.test") == ["127.0.0.1"]
    assert not any(each.done() for each in hanging)
    names.released.set()
    await asyncio.gather(*hanging)


async def test_hung_dns_lookups_cannot_take_all_threads_from_later_lookups(names, monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: now_s)
    monkeypatch.setattr("relay.http.connections.resolver.time", clock)
    resolver, hanging = Resolver(256), []
    for now_s in range(0, 30, 5):
        assert await resolver.resolve(f"new.{now_s}.test") == ["127.0.0.1"]
        hanging += [asyncio.create_task(resolver.resolve(f"hangs.{number}.test")) for number in range(300)]
        await asyncio.sleep(0)
    names.released.set()
    assert any(isinstance(each, ShortageError) for each in await asyncio.gather(*hanging, return_exceptions=True))


async def test_last_dns_threads_are_reserved_for_names_that_have_not_failed(
    names: FakeResolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("relay.http.connections.resolver.CACHE_TTL_S", 0.0)
    resolver, hanging = Resolver(8), []

    async def hang(number: int) -> None:
        for _ in range(number):
            hanging.append(asyncio.create_task(resolver.resolve(f"hangs.{len(hanging)}.test")))
        await asyncio.sleep(0)

    await resolver.resolve("found.test")
    names.records["failed.test"] = []
    with pytest.raises(socket.gaierror):
        await resolver.resolve("failed.test")
    await hang(4)
    with pytest.raises(ShortageError, match="name look-ups"):
        await resolver.resolve("failed.test")
    await hang(3)
    with pytest.raises(ShortageError, match="name look-ups"):
        await resolver.resolve("new.test")
    await eventually(lambda: "found.test" not in resolver._lookups, every_s=0)
    assert await resolver.resolve("found.test") == ["127.0.0.1"]
    names.released.set()
    await asyncio.gather(*hanging)
    assert await resolver.resolve("new.test") == ["127.0.0.1"]


async def test_failure_to_start_a_dns_thread_raises_a_shortage_error(
    names: FakeResolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(_thread: threading.Thread) -> NoReturn:
        raise RuntimeError("can't start new thread")

    resolver = Resolver(8)
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        with pytest.raises(ShortageError, match="threads"):
            await resolver.resolve("shop.test")
    assert (await resolver.resolve("shop.test"), names.asked) == (["127.0.0.1"], ["shop.test"])


async def test_dns_failure_without_free_file_descriptors_raises_a_shortage_error(
    names: FakeResolver, monkeypatch: pytest.MonkeyPatch
) -> None:
    names.records["shop.test"] = []
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", no_descriptor)
        with pytest.raises(ShortageError, match="file descriptors"):
            await Resolver(8).resolve("shop.test")


@pytest.mark.parametrize("oauth2", [False, True], ids=["for a delivery", "for a token"])
async def test_file_descriptor_exhaustion_raises_a_shortage_error_and_closes_idle_connections(
    sender: Sender, monkeypatch: pytest.MonkeyPatch, *, oauth2: bool
) -> None:
    async with raw_receiver(keep_responding) as receiver, raw_receiver(keep_responding) as other:
        await sender.send(other.destination(), HEADERS, b"{}")
        destination = receiver.destination(auth=OAuth2(receiver.destination().url, "id", "s") if oauth2 else None)
        with monkeypatch.context() as patch:
            patch.setattr(socket, "socket", no_descriptor)
            with pytest.raises(ShortageError, match=r"file descriptors.*ulimit -n"):
                await sender.send(destination, HEADERS, b"{}")
        await asyncio.wait_for(other.connections[0].lost.wait(), PATIENCE_S)


@pytest.mark.parametrize(
    ("error", "resource"),
    [
        (OSError(errno.ENFILE, ""), "file descriptors"),
        (OSError(errno.ENOBUFS, ""), "memory"),
        (MemoryError(), "memory"),
        (socket.gaierror(socket.EAI_MEMORY, ""), "memory"),
        (OSError(f"Multiple exceptions: [Errno {errno.ECONNREFUSED}] a, [Errno {errno.EMFILE}] b"), "file descriptors"),
        (RuntimeError("can't start new thread"), "threads"),
        (RuntimeError("dictionary changed size during iteration"), None),
        (ConnectionRefusedError(errno.ECONNREFUSED, ""), None),
        (ssl.SSLError(errno.ENOMEM, ""), None),
        (TimeoutError(), None),
    ],
)
def test_only_local_resource_errors_are_classified_as_shortages(error: Exception, resource: str | None) -> None:
    found = as_exhaustion_error(error)
    assert (found and found.resource) == resource


def test_eaddrnotavail_means_port_exhaustion_only_if_the_receiver_is_routable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    error = OSError(errno.EADDRNOTAVAIL, "")

    def no_source(*_arguments: object) -> NoReturn:
        raise error

    with pytest.raises(ShortageError, match="local ports"):
        raise_if_no_port(error, ["127.0.0.1"], 443)
    monkeypatch.setattr(socket.socket, "connect", no_source)
    raise_if_no_port(error, ["127.0.0.1"], 443)


@pytest.mark.parametrize(
    ("groups", "files"),
    [
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "1000", "memory.max": "2000"}),
        ("0::/", {"memory.max": "1000"}),
        ("5:cpu:/c\n4:memory:/a", {"memory/memory.limit_in_bytes": "1000", "cpu/c/memory.limit_in_bytes": "1"}),
        ("0::/system.slice/relay.service", {"system.slice/relay.service/memory.max": "1000", "memory.max/x": ""}),
        (
            "4:memory:/ecs/task/container",
            {
                "memory/memory.limit_in_bytes": "9223372036854771712",
                "memory/memory.stat": "rss 1\nhierarchical_memory_limit 1000\nhierarchical_memsw_limit 2",
            },
        ),
    ],
)
def test_memory_limit_is_the_lowest_limit_in_the_cgroup_hierarchy(
    tmp_path: Path, groups: str, files: dict[str, str]
) -> None:
    assert memory_limit_bytes(tmp_path) > 1 << 26
    for name, text in {"proc/self/cgroup": groups, **{f"sys/fs/cgroup/{n}": t for n, t in files.items()}}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert memory_limit_bytes(tmp_path) == 1000


@pytest.mark.parametrize("name", ["memory.max", "memory/memory.limit_in_bytes"])
def test_cgroup_memory_limit_is_found_without_the_proc_filesystem(tmp_path: Path, name: str) -> None:
    file = tmp_path / "sys/fs/cgroup" / name
    file.parent.mkdir(parents=True)
    file.write_text("1000\n")
    assert memory_limit_bytes(tmp_path) == 1000


@pytest.mark.parametrize("text", ["max", "9223372036854771712", ""])
def test_memory_limit_defaults_to_the_machines_memory_without_a_cgroup_limit(tmp_path: Path, text: str) -> None:
    machine = memory_limit_bytes(tmp_path)
    (tmp_path / "sys/fs/cgroup").mkdir(parents=True)
    (tmp_path / "sys/fs/cgroup/memory.max").write_text(text)
    assert memory_limit_bytes(tmp_path) == machine
