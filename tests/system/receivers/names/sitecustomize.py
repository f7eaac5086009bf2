"""Replaces the resolver of one process. Python imports this module at start-up if its folder is on PYTHONPATH.

NAMES is a JSON file with a list of results for each name, which take turns. Each result is a list of addresses.
The process can connect only to loopback addresses, so even a broken egress policy would send no packet to another host.
"""

import errno
import json
import os
import socket
import sys
from itertools import cycle
from pathlib import Path
from typing import Any

_answers = {name: cycle(answers) for name, answers in json.loads(Path(os.environ["NAMES"]).read_text()).items()}
_resolve = socket.getaddrinfo


def _getaddrinfo(host: Any, port: Any, *arguments: Any, **options: Any) -> Any:
    name = host.decode() if isinstance(host, bytes) else host
    if name not in _answers:
        return _resolve(host, port, *arguments, **options)
    answer = next(_answers[name])
    if not answer:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    return [entry for address in answer for entry in _resolve(address, port, *arguments, **options)]


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event != "socket.connect" or not isinstance(address := arguments[1], tuple):
        return
    if not (address[0] == "::1" or address[0].startswith("127.")):
        raise OSError(errno.ENETUNREACH, "stopped by the test")


socket.getaddrinfo = _getaddrinfo
sys.addaudithook(_audit)
