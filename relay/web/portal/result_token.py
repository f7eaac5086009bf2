"""Carries the result of a test event in the URL of its page, so that reloading the page sends no further test.

No process and no table keeps the result. It is encrypted for one endpoint in one session.
"""

import dataclasses
import json
import zlib

from relay.config.portal_keys import PortalKeys
from relay.operator.endpoints.trial import Trial
from relay.web.portal.request import PortalRequest

# The query stays below 2,048 characters, so the redirect fits into the buffers and limits of proxies.
_MOST_BYTES = 1_450


def encode(keys: PortalKeys, request: PortalRequest, result: Trial) -> str:
    """Returns the result as text for a URL. A response that does not fit is cut, and ends in an ellipsis."""
    while len(data := zlib.compress(json.dumps(dataclasses.asdict(result), ensure_ascii=False).encode())) > _MOST_BYTES:
        if len(result.response) > 1:
            result = dataclasses.replace(result, response=result.response[: (len(result.response) - 1) * 7 // 8] + "…")
        elif result.request_headers:
            result = dataclasses.replace(result, request_headers=dict(list(result.request_headers.items())[:-1]))
        else:
            break
    return keys.encrypt(_context(request), data)


def decode(keys: PortalKeys, request: PortalRequest, text: str) -> Trial | None:
    """Returns the result that `packed` was given for this endpoint and session; None for any other text."""
    data = keys.decrypt(_context(request), text)
    return None if data is None else Trial(**json.loads(zlib.decompress(data)))


def _context(request: PortalRequest) -> str:
    """Returns the text that binds an encrypted result to one endpoint in one session.

    It has two NULs, which no `PortalRequest.owner` has. So no page can mistake a result for a job's id or a cursor.
    """
    return f"test\0{request.session.name}\0{request.path_params['endpoint']}"
