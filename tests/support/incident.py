"""The tables of an installation with 20 destinations, after a receiver has been down for a day."""

from dataclasses import asdict, dataclass
from pathlib import Path

import psycopg

DESTINATIONS = ("billing", "archive", *(f"partner-{number:02}" for number in range(1, 19)))


@dataclass(frozen=True)
class Size:
    """`busy` of the `waiting` jobs belong to five entities. `others` are unrouted, and as many are due later."""

    done: int
    dead: int
    waiting: int
    busy: int
    others: int


#: Just above each cap of a count or a search.
SMALL = Size(done=10_500, dead=2_600, waiting=13_000, busy=2_500, others=5_100)
LARGE = Size(done=3_000_000, dead=50_000, waiting=301_490, busy=79_439, others=5_100)


def fill(dsn: str, size: Size) -> None:
    """Inserts the history into a migrated database."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("SET session_replication_role = replica")
        connection.execute(Path(__file__).with_suffix(".sql").read_bytes(), asdict(size))
        connection.execute("VACUUM (ANALYZE) outbox.job, outbox.attempt")
