"""Fills the tables of an installation with 20 destinations, as if a receiver had been down for a day."""

from dataclasses import asdict, dataclass
from pathlib import Path

import psycopg

DESTINATIONS = ("billing", "archive", *(f"partner-{number:02}" for number in range(1, 19)))


@dataclass(frozen=True)
class Size:
    """Job counts for an incident.

    `busy` of the `waiting` jobs belong to five entities. `others` is both the number of unrouted jobs and the number of
    jobs scheduled for later.
    """

    done: int
    dead: int
    waiting: int
    busy: int
    others: int


#: Each size is just above the row limit of a capped count or search.
SMALL = Size(done=10_500, dead=2_600, waiting=13_000, busy=2_500, others=5_100)
LARGE = Size(done=3_000_000, dead=50_000, waiting=301_490, busy=79_439, others=5_100)


def fill(dsn: str, size: Size) -> None:
    """Inserts the incident's jobs and attempts into a migrated database."""
    with psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute("SET session_replication_role = replica")
        connection.execute(Path(__file__).with_suffix(".sql").read_bytes(), asdict(size))
        connection.execute("VACUUM (ANALYZE) outbox.job, outbox.attempt")
