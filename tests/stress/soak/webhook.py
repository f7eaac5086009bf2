"""The receivers' WSGI application. It runs on Debian's Python, so its only dependency is `standardwebhooks`.

Its working directory must contain `receivers.json`, and it appends each request to `requests.jsonl` there. If the file
`bad-topic` exists, billing returns 500 for the topic in that file.
"""

import hashlib
import json
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from standardwebhooks import Webhook, WebhookVerificationError

_SECRETS = json.loads(Path("receivers.json").read_text())
_RECORD = os.open("requests.jsonl", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
_WORK_S = 0.02
# The fractions of first attempts that fail or hang. A hung request ends after the relay's deadline but before its
# retry.
_FAILING, _HANGING, _HANG_S = 0.005, 0.0005, 17.0


def application(environment: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    """Verifies the signature, simulates work, logs the request and responds."""
    began_s, body = time.time(), environment["wsgi.input"].read()
    receiver = environment["PATH_INFO"].rpartition("/")[2]
    headers = {name[5:].lower().replace("_", "-"): value for name, value in environment.items() if name[:5] == "HTTP_"}
    status = _choose_status(receiver, headers, body)
    request = {
        "receiver": receiver,
        "key": headers.get("webhook-id"),
        "digest": hashlib.md5(body, usedforsecurity=False).hexdigest(),
        "traceparent": headers.get("traceparent"),
        "status": status,
        "queued_s": float(headers["x-queued"]),
        "began_s": began_s,
        "ended_s": time.time(),
    }
    os.write(_RECORD, json.dumps(request).encode() + b"\n")
    start_response(f"{status} Scripted", [("Content-Length", "0")])
    return []


def _choose_status(receiver: str, headers: dict[str, str], body: bytes) -> int:
    try:
        payload = Webhook(_SECRETS[receiver]).verify(body, headers)
    except WebhookVerificationError:
        return 401
    if receiver == "billing" and headers["relay-topic"] == _bad_topic():
        return 500
    # The payload contains a seeded random number, so that the same jobs fail regardless of timing.
    dice = payload.get("dice", 1.0) if headers["relay-attempt"] == "1" else 1.0
    time.sleep(_HANG_S if dice < _HANGING else _WORK_S)
    return 500 if _HANGING <= dice < _FAILING else 204


def _bad_topic() -> str | None:
    try:
        return Path("bad-topic").read_text()
    except FileNotFoundError:
        return None
