"""Keeps a process away from everything but the test's own servers, whatever its egress policy does.

Python imports this module at start-up if its folder is on PYTHONPATH. FENCE is a folder. Its file `allowed.json` lists
the addresses and ports that may be connected to; any other connection fails before it is begun, and is noted in
`stopped`. Its file `names.json` has the addresses of each name, and is read for each look-up. No other name resolves.
"""

import errno
import json
import os
import socket
import sys
from pathlib import Path
from typing import Any

_folder = Path(os.environ["FENCE"])
_allowed = {tuple(each) for each in json.loads((_folder / "allowed.json").read_text())}
_resolve = socket.getaddrinfo


def _getaddrinfo(host: Any, port: Any, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0) -> Any:  # noqa: A002, ARG001
    name = host.decode() if isinstance(host, bytes) else host
    addresses = json.loads((_folder / "names.json").read_text()).get(name.rstrip("."), [name])
    return [entry for each in addresses for entry in _resolve(each, port, family, type, proto, socket.AI_NUMERICHOST)]


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect" and arguments[1][:2] not in _allowed:
        with (_folder / "stopped").open("a") as stopped:
            stopped.write(f"{arguments[1][0]}\n")
        raise OSError(errno.ENETUNREACH, "stopped by the test")


socket.getaddrinfo = _getaddrinfo
sys.addaudithook(_audit)
