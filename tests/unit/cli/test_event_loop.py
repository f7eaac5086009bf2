"""The event loop of a command. It runs in a new process, since libuv starts its threads once for each."""

import subprocess
import sys

import pytest

THREADS_FOR_A_CONNECT = """
import asyncio, os, socket
from relay.cli import event_loop

async def connect():
    before = len(os.listdir("/proc/self/task"))
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as client:
        client.setblocking(False)
        await asyncio.get_running_loop().sock_connect(client, server.getsockname())
    return len(os.listdir("/proc/self/task")) - before

print(event_loop.run(connect()))
"""


@pytest.mark.linux
def test_a_connection_to_an_address_needs_no_thread():
    assert subprocess.check_output([sys.executable, "-c", THREADS_FOR_A_CONNECT], text=True) == "0\n"
