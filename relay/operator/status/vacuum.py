"""Identifies the session, standby, slot or prepared transaction that blocks vacuum, and suggests a remedy."""

from dataclasses import dataclass
from typing import Literal

from relay.database.row import Row
from relay.text.counts import pluralize
from relay.text.escaping import printable_sql
from relay.text.messages import Message, format_message

# A transaction that blocks vacuum is reported when it reaches either of these ages, in seconds or in transactions. It
# is reported sooner if so many dead tuples have accumulated that replicas must skip them; see
# `relay.engine.vacuum.watermarks`.
_HELD_S = 60.0
_HELD_TRANSACTIONS = 100_000

_REMEDIES = {
    "session": "end its transaction, or run SELECT pg_terminate_backend({name})",
    "standby": "end the oldest query on that standby, or set hot_standby_feedback = off there",
    "slot": (
        "end the oldest query on its standby, or, if that standby has been permanently removed, run SELECT "
        "pg_drop_replication_slot('{name}')"
    ),
    "prepared": (
        "have its owner finish it, with COMMIT PREPARED {gid} or ROLLBACK PREPARED {gid} in the database {database}"
    ),
}


@dataclass(frozen=True, slots=True)
class VacuumHolder:
    """The session, standby, replication slot or prepared transaction that keeps vacuum from removing dead rows.

    `name` is the process id of a session or of a standby's WAL sender, the name of a slot, or the id of a prepared
    transaction. `transactions` is the age of its xmin horizon, and `dead_rows` is the number of dead tuples in the job
    table.
    """

    kind: Literal["session", "standby", "slot", "prepared"]
    name: str
    role: str | None
    application: str | None
    transactions: int
    dead_rows: int
    remedy: str

    @property
    def label(self) -> str:
        """The holder's name as a metric label. It has no user-supplied text except a slot name, a plain identifier."""
        return f"{self.kind} {self.name}"

    @property
    def cause(self) -> str:
        """A message that states what is blocking vacuum, for how many transactions, and the number of dead rows."""
        attributes = {"user": self.role, "application": self.application}
        details = ", ".join(f"{label} {text}" for label, text in attributes.items() if text)
        holder = f"{self.label} ({details})" if details else self.label
        return (
            f"vacuum is held back by {holder}, for {pluralize(self.transactions, 'transaction')} so far; "
            f"{pluralize(self.dead_rows, 'dead row')} slow down claims"
        )


def vacuum_holder(row: Row, *, has_watermark: bool) -> VacuumHolder | None:
    """Converts a row of vacuum.sql to a `VacuumHolder`, or returns None if the delay is too short to report.

    `has_watermark` is true if dead tuples have accumulated, so that replicas have saved an index position to skip them.
    """
    if not ((has_watermark and row.lasting) or row.held_s >= _HELD_S or row.held_transactions >= _HELD_TRANSACTIONS):
        return None
    gid, database = printable_sql(row.gid or ""), printable_sql(row.database or "")
    remedy = format_message(_REMEDIES[row.kind], name=row.name, gid=gid, database=database)
    if row.application == "pg_dump":
        remedy = Message("let the backup finish; only if jobs fall too far behind, ", remedy)
    return row.into(VacuumHolder, transactions=row.held_transactions, remedy=remedy)
