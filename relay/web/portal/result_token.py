"""Passes a test event's result in a redirect URL, so that reloading the result page does not send another test.

The result is not stored on the server. It is encrypted, and bound to one endpoint and one session. The request
body can be too large for a URL, so the URL has only its digest, and the result page finds the body in the catalog.
"""

import dataclasses
import hashlib
import json
import zlib

from relay.config.portal_keys import PortalKeys
from relay.operator.endpoints.trial import Trial
from relay.web.portal.request import PortalRequest

# Keeps the query string below 2,048 characters, so that the redirect fits the header size limits of proxies.
_MAX_COMPRESSED_BYTES = 1_450


def encode(keys: PortalKeys, request: PortalRequest, result: Trial) -> str:
    """Returns the result as an encrypted URL-safe token.

    If the token would be too long, truncates the response body and then drops request headers.
    """
    while len(data := _compress(result)) > _MAX_COMPRESSED_BYTES:
        if len(result.response) > 1:
            result = dataclasses.replace(result, response=result.response[: (len(result.response) - 1) * 7 // 8] + "…")
        elif result.request_headers:
            result = dataclasses.replace(result, request_headers=dict(list(result.request_headers.items())[:-1]))
        else:
            break
    return keys.encrypt(_context(request), data)


def decode(keys: PortalKeys, request: PortalRequest, text: str) -> Trial | None:
    """Reverses `encode`, except for the body. Returns None if `text` is not a token for this endpoint and session."""
    data = keys.decrypt(_context(request), text)
    return None if data is None else Trial(**json.loads(zlib.decompress(data)), request_body="")


def digest(body: str) -> str:
    """Returns a short digest, which shows whether the topic's example has changed since the test."""
    return hashlib.sha256(body.encode()).hexdigest()[:12]


def _compress(result: Trial) -> bytes:
    fields = dataclasses.asdict(result)
    del fields["request_body"]
    return zlib.compress(json.dumps(fields, ensure_ascii=False).encode())


def _context(request: PortalRequest) -> str:
    """Returns the encryption context that binds a result to one endpoint and one session.

    Job ids and cursors use `PortalRequest.tenant_key` as their context. That key contains at most one NUL and this
    context contains two, so a result can never be decrypted as a job id or a cursor.
    """
    return f"test\0{request.session.name}\0{request.path_params['endpoint']}"
