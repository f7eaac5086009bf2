"""Replaces the resolver of one process. Python imports this module at start-up if its folder is on PYTHONPATH.

NAMES is a JSON file with a list of results for each name, which take turns. Each result is a list of addresses.
"""

import json
import os
import socket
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


socket.getaddrinfo = _getaddrinfo
