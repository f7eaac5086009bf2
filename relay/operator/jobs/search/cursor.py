"""Keyset pagination: sort orders, positions within an order, and the cursors that clients receive."""

import base64
import json
import re
from datetime import datetime
from enum import StrEnum
from typing import Any, NamedTuple

from relay.model.delivery import MAX_ID

# PostgreSQL's timestamp range ends during this year.
_END_YEAR = 294_276


class Order(StrEnum):
    """The sort key of a scan. Cursors contain these values, so they must not change."""

    NEWEST = "newest"  # id, descending
    OLDEST = "oldest"  # id
    DESTINATION = "destination"  # destination, id
    LANE = "lane"  # destination, entity_key, id
    CLAIM = "claim"  # destination, priority, retry, run_at, id
    UNSORTED = "unsorted"  # cannot be continued after its first batch


class Position(NamedTuple):
    """The sort key of the last row scanned. Each Order uses some of the fields. The defaults precede every job."""

    #: A job id, or a job's position in a scan with `by_position`.
    id: int = 0
    destination: str = ""
    entity_key: str = ""
    priority: int = -1
    retry: bool = False
    #: Stored as text, because PostgreSQL timestamps such as `infinity` do not fit in a Python datetime.
    run_at: str = "-infinity"

    @property
    def parameters(self) -> dict[str, object]:
        """The statement parameters `after_id`, `after_destination` and so on."""
        return {f"after_{name}": value for name, value in self._asdict().items()}


class Batch(NamedTuple):
    """The ids of the matches in one batch of a scan."""

    ids: list[int]
    #: Where the scan continues, or None if it has ended.
    after: Position | None


class Cursor(NamedTuple):
    """A keyset pagination cursor: the scan and the position from which a search continues."""

    position: Position
    #: The name of the scan that the position belongs to. None in cursors of the tenant API.
    scan: str | None = None
    #: Preserves `Facts.boundary_id`, so that every page uses the same plan.
    boundary_id: int | None = None

    def encode(self) -> str:
        """Returns the cursor as opaque, URL-safe text."""
        return base64.urlsafe_b64encode(json.dumps(self, separators=(",", ":")).encode()).decode().rstrip("=")


class CursorMismatchError(ValueError):
    """The cursor is well formed, but continuing from it could skip jobs."""

    def __init__(self) -> None:
        super().__init__(
            "the pagination cursor belongs to a list with a different sort order; repeat the filters of the previous "
            "page, or start again without a cursor"
        )


def parse_cursor(text: str) -> Cursor:
    """Decodes a cursor produced by `Cursor.encode`. Raises ValueError for any other text."""
    try:
        match json.loads(base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))):
            case [list(position), str(scan), boundary_id]:
                return Cursor(_parse_position(*position), scan, None if boundary_id is None else _parse_id(boundary_id))
    except ValueError, TypeError, AttributeError, RecursionError:
        pass
    raise ValueError("invalid pagination cursor")


def _parse_position(job_id: Any, destination: Any, entity_key: Any, priority: Any, retry: Any, run_at: Any) -> Position:
    if b"\0" in (destination + entity_key).encode() or not -1 <= priority <= 3:
        raise ValueError
    if run_at not in {"-infinity", "infinity"}:
        year = re.match(r"\d{4,6}(?=-\d\d-\d\d \d\d:)", run_at)
        if year is None or int(year[0]) >= _END_YEAR:
            raise ValueError
        datetime.fromisoformat("2000" + run_at[year.end() :])
    return Position(_parse_id(job_id), destination, entity_key, int(priority), bool(retry), run_at)


def _parse_id(value: Any) -> int:
    if not 0 <= value <= MAX_ID:
        raise ValueError
    return int(value)
