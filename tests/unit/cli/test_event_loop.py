"""The CLI's event loop. The test uses a subprocess, because libuv starts its thread pool once per process."""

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
        await asyncio.get_running_loop().{call}
    return len(os.listdir("/proc/self/task")) - before

print(event_loop.run(connect()))
"""


@pytest.mark.linux
@pytest.mark.parametrize(
    "call",
    ["sock_connect(client, server.getsockname())", "create_connection(asyncio.Protocol, *server.getsockname())"],
    ids=["one of several addresses", "the only address"],
)
def test_connecting_to_an_ip_address_starts_no_thread(call):
    program = THREADS_FOR_A_CONNECT.format(call=call)
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "0\n"
