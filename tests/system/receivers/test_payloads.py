"""Every payload arrives unchanged and is signed."""

import base64
import hashlib
import hmac
import os
from typing import Unpack

import pytest

from tests.support.installation import SECRET
from tests.support.receiver import OK, Connection
from tests.system.receivers.hostile import Receivers, Row

pytestmark = pytest.mark.linux

JSON = {
    "emoji": '{"mood": "\U0001f984 \U0001f468\u200d\U0001f469\u200d\U0001f467"}',
    "escaped null": r'{"name": "a\u0000b"}',
    "1e400": '{"huge": 1e400, "tiny": -1e-400}',
    "20 digits": "[12345678901234567890, 0.10000000000000000001, 1.0]",
    "duplicate keys": '{"a": 1, "a": 2, "a": {"b": 1, "b": 2}}',
    "leading spaces": ' \n\t  {"a" :1}  \n',
    "half a surrogate pair": r'"\ud83e"',
    "1 byte": "1",
    "1 MiB": '"' + "é" * (2**19 - 1) + '"',
    "a thousand levels": "[" * 1000 + "]" * 1000,
}
BYTES = {
    "empty": b"",
    "1 byte": b"\0",
    "1 MiB": os.urandom(2**20),
    "binary": bytes(range(256)) * 16,
    "a request": b"GET / HTTP/1.1\r\nHost: internal\r\n\r\n",
    "a gzip": base64.b64decode("H4sIAAAAAAAAA6tWSlSyMqwFAF9CVgEHAAAA"),
    "invalid utf-8": b"\xff\xfe\xc3\x28",
    "byte order mark": b"\xef\xbb\xbf{}",
}


def signed(head: bytes, body: bytes) -> bool:
    """Verifies the signature without the library, which accepts only UTF-8."""
    headers = dict(line.split(": ", 1) for line in head.decode("ascii").split("\r\n")[1:-2])
    content = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    digest = hmac.digest(base64.b64decode(SECRET.removeprefix("whsec_")), content, hashlib.sha256)
    return headers["webhook-signature"] == "v1," + base64.b64encode(digest).decode()


async def arrives(receivers: Receivers, expected: bytes, sent_as: str, **row: Unpack[Row]) -> None:
    """Sends a row, and checks the request that arrives."""
    arrived: list[tuple[bytes, bytes]] = []

    async def handler(connection: Connection) -> None:
        arrived.append(await connection.request())
        await connection.write(OK)

    result = await receivers.deliver(receivers.destination(), handler, **row)
    assert (result.status, result.attempts, result.failed) == ("done", 1, [])
    [(head, sent)] = arrived
    assert sent == expected
    assert f"\r\nContent-Type: {sent_as}\r\n".encode() in head
    assert signed(head, expected)


@pytest.mark.parametrize("payload", JSON.values(), ids=JSON)
async def test_json_arrives_unchanged(receivers: Receivers, payload: str) -> None:
    await arrives(receivers, payload.encode(), "application/json", payload=payload)


@pytest.mark.parametrize("body", BYTES.values(), ids=BYTES)
async def test_bytes_arrive_unchanged(receivers: Receivers, body: bytes) -> None:
    await arrives(receivers, body, "image/x-raw", body=body, content_type="image/x-raw")
