"""Edge-case payloads and bodies that would be altered if the relay parsed or re-encoded them."""

import base64
import os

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
