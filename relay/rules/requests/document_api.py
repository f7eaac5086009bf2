"""Recognizes requests to a document store, such as a search index, so that warnings about copies skip notifications."""

import re

# A POST to `/orders/delete` may only announce a delete, but no notification goes to these paths.
_DOCUMENT_PATH = re.compile(r"[?&]primaryKey=|/(?:upsert|delete[-_]?batch|batch[-_]?delete)(?:[/?]|$)", re.IGNORECASE)
_DELETE_PATH = re.compile(
    r"[/:]_?(?:batch[-_]?|bulk[-_]?)?delete(?:[-_]?(?:batch|many|by[-_]?query))?/?$", re.IGNORECASE
)


def is_document_request(method: str, path: str) -> bool:
    """Whether a request shows that its receiver stores documents. `path` includes the query string."""
    return method in ("PUT", "PATCH", "DELETE") or bool(_DOCUMENT_PATH.search(path))


def is_delete_path(path: str) -> bool:
    """Whether a path ends with a command such as `/delete-batch`, as opposed to an event such as `/order-deleted`."""
    return bool(_DELETE_PATH.search(path.partition("?")[0]))
