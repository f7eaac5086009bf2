"""The network guard refuses what it should.

Its refusals are tried on a port of the test's own that is not listed, so a broken guard would reach no other host.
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
# Connects only in a new network namespace without devices, which no packet can leave. The second time, the guard takes
# that namespace for the machine's.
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
    """Runs code with only these variables, as many tests start the relay."""
    variables = {name: str(value) for name, value in environment.items()}
    return subprocess.run([sys.executable, "-c", code], env=variables, capture_output=True, text=True, check=False)


def test_this_process_is_guarded(unlisted: socket.socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(SETTINGS_VARIABLE, str(tmp_path))
    with socket.socket() as client, pytest.raises(OSError, match=BLOCKED_MESSAGE):
        client.connect(unlisted.getsockname())


@pytest.mark.parametrize("way", WAYS)
def test_a_child_is_guarded_however_it_connects(way: str, unlisted: socket.socket, tmp_path: Path) -> None:
    done = python(WAYS[way].format(port=unlisted.getsockname()[1]), **{SETTINGS_VARIABLE: tmp_path})
    assert BLOCKED_MESSAGE in done.stderr
    assert (tmp_path / "refused").read_text() == "127.0.0.1\n"
    with pytest.raises(BlockingIOError):
        unlisted.accept()


@pytest.mark.linux
@pytest.mark.slow
def test_another_host_is_refused_except_in_a_namespace_of_the_tests() -> None:
    done = python(IN_EMPTY_NAMESPACE)
    if done.returncode == 77:
        pytest.skip("this machine cannot create namespaces")
    assert done.stdout.splitlines() == [os.strerror(errno.ENETUNREACH), BLOCKED_MESSAGE], done.stderr


def test_only_loopback_addresses_count_as_loopback() -> None:
    own = ["127.0.0.1", "127.255.0.9", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::"]
    foreign = ["10.0.0.1", "169.254.169.254", "::ffff:169.254.169.254", "192.0.2.1", "fe80::1", "224.0.0.1"]
    assert list(filter(is_loopback, own + foreign)) == own


def test_the_results_of_a_listed_name_take_turns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(SETTINGS_VARIABLE, str(tmp_path))
    # Without the guard, the system would find `localhost` without a name server.
    (tmp_path / "names.json").write_text(json.dumps({"localhost": [["127.0.0.2"], ["127.0.0.3"]]}))
    found = [socket.getaddrinfo("localhost", 80, type=socket.SOCK_STREAM)[0][4][0] for _ in range(3)]
    assert found == ["127.0.0.2", "127.0.0.3", "127.0.0.2"]


@pytest.mark.slow
def test_a_name_that_the_system_knows_does_not_resolve() -> None:
    listed = [name for line in Path("/etc/hosts").read_text().splitlines() for name in line.split("#")[0].split()[1:]]
    names = [name for name in listed if name != "localhost"]
    if not names:
        pytest.skip("any other name would need a name server")
    with pytest.raises(socket.gaierror):
        socket.getaddrinfo(names[0], 80)
    with pytest.raises(socket.gaierror):
        socket.gethostbyname(names[0])


def test_a_child_still_gets_the_sitecustomize_of_its_test(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("print('customized')")
    assert python("import sys; print('network_guard' in sys.modules)", PYTHONPATH=tmp_path).stdout.split() == [
        "customized",
        "True",
    ]


def test_only_pip_is_exempt() -> None:
    exempt = [["python", "-m", "pip", "install"], ["python", ".venv/bin/pip", "download"]]
    guarded = [["python", "-m", "relay", "pip"], ["python", "-c", "pip"], ["python", "-m", "pytest"], ["python"]]
    assert list(filter(is_pip, exempt + guarded)) == exempt
