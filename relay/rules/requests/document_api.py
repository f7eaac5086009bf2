"""Recognizes requests to a document store, such as a search index, so that warnings about copies skip notifications."""

import re

# A POST to `/orders/delete` may only announce a delete, but no notification goes to these paths.
_DOCUMENT_PATH = re.compile(r"[?&]primaryKey=|/(?:upsert|delete[-_]?batch|batch[-_]?delete)(?:[/?]|$)", re.IGNORECASE)
# The last segment, apart from an id, starts with the verb: `/delete` or `/deleteObjects`, but not `/deleted`.
_DELETE_PATH = re.compile(
    r"[/:]_?(?P<prefix>(?i:batch|bulk)[-_]?)?(?i:delete)(?P<suffix>(?i:batch|many|byquery)|(?![a-z]|D\b)[\w.-]*)"
    r"(?:/\{[^/]*\})?/?$"
)
_DOCUMENT_COLLECTION = re.compile(r"/(?:documents|docs|entities|objects|points|records|vectors)$", re.IGNORECASE)


def is_document_request(method: str, path: str) -> bool:
    """Whether a request shows that its receiver stores documents. `path` includes the query string."""
    return method in ("PUT", "PATCH", "DELETE") or bool(_DOCUMENT_PATH.search(path))


def is_delete_path(path: str) -> bool:
    """Whether a path ends with a command such as `/delete-batch`, as opposed to an event such as `/order-deleted`."""
    return bool(_DELETE_PATH.search(path.partition("?")[0]))


def is_document_delete(url: str) -> bool:
    """Whether a URL alone shows a delete, as `/deleteByQuery` and `/documents/delete` do, but not `/orders/delete`."""
    path = url.partition("?")[0]
    match = _DELETE_PATH.search(path)
    return bool(match and (match["prefix"] or match["suffix"] or _DOCUMENT_COLLECTION.search(path[: match.start()])))
