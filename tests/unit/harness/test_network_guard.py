"""The network guard blocks connections that tests must not make.

Blocking is tested against an unlisted local port that the test owns, so a broken guard reaches no other host.
"""

import errno
import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.guard.network_guard import BLOCKED_MESSAGE, SETTINGS_VARIABLE, is_loopback, is_pip

pytestmark = pytest.mark.slow

WAYS = {
    "socket": "import socket; socket.create_connection(('127.0.0.1', {port}))",
    "connect_ex": "import socket; socket.socket().connect_ex(('127.0.0.1', {port}))",
    "datagram": "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'', ('127.0.0.1', {port}))",
    "sendmsg": "import socket; socket.socket(type=socket.SOCK_DGRAM).sendmsg([], [], 0, ('127.0.0.1', {port}))",
    "asyncio": "import asyncio; asyncio.run(asyncio.open_connection('127.0.0.1', {port}))",
    "uvloop": "import asyncio, uvloop; uvloop.run(asyncio.open_connection('127.0.0.1', {port}))",
    "psycopg": "import psycopg; psycopg.connect(host='127.0.0.1', port={port}, connect_timeout=2)",
    "async": "import asyncio, psycopg; asyncio.run(psycopg.AsyncConnection.connect('host=127.0.0.1 port={port}'))",
}
# This script connects only inside a new network namespace without devices, which no packet can leave. For the second
# connection, the guard is told that this namespace is the host's.
IN_EMPTY_NAMESPACE = """
import ctypes, socket, sys
if ctypes.CDLL(None).unshare(0x5000_0000):  # CLONE_NEWUSER and CLONE_NEWNET
    sys.exit(77)
def outcome():
    try:
        socket.socket().connect(("192.0.2.1", 9))
    except OSError as error:
        return error.strerror
print(outcome())
import network_guard
network_guard._machine = network_guard._namespace()
print(outcome())
"""


@pytest.fixture
def unlisted(tmp_path: Path) -> Iterator[socket.socket]:
    (tmp_path / "ports.json").write_text("[]")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)  # noqa: FBT003
        yield server


def python(code: str, **environment: object) -> subprocess.CompletedProcess[str]:
    """Runs `code` in a subprocess with only the given environment variables, the way many tests start the relay."""
    variables = {name: str(value) for name, value in environment.items()}
    return subprocess.run([sys.executable, "-c", code], env=variables, capture_output=True, text=True, check=False)


def test_guard_blocks_connections_from_the_test_process(
    unlisted: socket.socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(SETTINGS_VARIABLE, str(tmp_path))
    with socket.socket() as client, pytest.raises(OSError, match=BLOCKED_MESSAGE):
        client.connect(unlisted.getsockname())


@pytest.mark.parametrize("way", WAYS)
def test_guard_blocks_every_connection_method_in_a_child_process(
    way: str, unlisted: socket.socket, tmp_path: Path
) -> None:
    done = python(WAYS[way].format(port=unlisted.getsockname()[1]), **{SETTINGS_VARIABLE: tmp_path})
    assert BLOCKED_MESSAGE in done.stderr
    assert (tmp_path / "refused").read_text() == "127.0.0.1\n"
    with pytest.raises(BlockingIOError):
        unlisted.accept()


@pytest.mark.linux
@pytest.mark.slow
def test_guard_blocks_remote_hosts_except_in_a_test_network_namespace() -> None:
    done = python(IN_EMPTY_NAMESPACE)
    if done.returncode == 77:
        pytest.skip("this machine cannot create namespaces")
    assert done.stdout.splitlines() == [os.strerror(errno.ENETUNREACH), BLOCKED_MESSAGE], done.stderr


def test_only_loopback_addresses_count_as_loopback() -> None:
    own = ["127.0.0.1", "127.255.0.9", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::"]
    foreign = ["10.0.0.1", "169.254.169.254", "::ffff:169.254.169.254", "192.0.2.1", "fe80::1", "224.0.0.1"]
    assert list(filter(is_loopback, own + foreign)) == own


def test_fake_dns_name_cycles_through_its_configured_results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(SETTINGS_VARIABLE, str(tmp_path))
    # If the guard were broken, resolving `localhost` would still not contact a name server.
    (tmp_path / "names.json").write_text(json.dumps({"localhost": [["127.0.0.2"], ["127.0.0.3"]]}))
    found = [socket.getaddrinfo("localhost", 80, type=socket.SOCK_STREAM)[0][4][0] for _ in range(3)]
    assert found == ["127.0.0.2", "127.0.0.3", "127.0.0.2"]


@pytest.mark.slow
def test_guard_blocks_resolving_names_from_etc_hosts() -> None:
    listed = [name for line in Path("/etc/hosts").read_text().splitlines() for name in line.split("#")[0].split()[1:]]
    names = [name for name in listed if name != "localhost"]
    if not names:
        pytest.skip("any other name would need a name server")
    with pytest.raises(socket.gaierror):
        socket.getaddrinfo(names[0], 80)
    with pytest.raises(socket.gaierror):
        socket.gethostbyname(names[0])


def test_guarded_child_process_still_loads_the_tests_sitecustomize(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("print('customized')")
    assert python("import sys; print('network_guard' in sys.modules)", PYTHONPATH=tmp_path).stdout.split() == [
        "customized",
        "True",
    ]


def test_only_pip_is_exempt_from_the_guard() -> None:
    exempt = [["python", "-m", "pip", "install"], ["python", ".venv/bin/pip", "download"]]
    guarded = [["python", "-m", "relay", "pip"], ["python", "-c", "pip"], ["python", "-m", "pytest"], ["python"]]
    assert list(filter(is_pip, exempt + guarded)) == exempt
