"""Who holds back the vacuum of the job table, and how to end that."""

from dataclasses import dataclass
from typing import Literal

from relay.database.row import Row
from relay.text.counts import pluralize
from relay.text.escaping import printable_sql
from relay.text.messages import Message, format_message

# Whoever holds vacuum back is reported once there are so many dead rows that replicas skip them by marks
# (`relay.engine.vacuum.watermarks`), and otherwise when the transaction has reached one of these ages.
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
    """What has kept vacuum from removing dead rows for so many `transactions`, and the `dead_rows` of the job table.

    `name` is the process id of a session or of a standby's WAL sender, the name of a slot, or the id of a prepared
    transaction.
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
        """The holder's name in a metric. Users choose no part of it, except a slot's name, which is one plain word."""
        return f"{self.kind} {self.name}"

    @property
    def cause(self) -> str:
        """A sentence that says who holds vacuum back, for how many transactions, and how many dead rows remain."""
        known = {"user": self.role, "application": self.application}
        about = ", ".join(f"{what} {text}" for what, text in known.items() if text)
        who = f"{self.label} ({about})" if about else self.label
        return (
            f"vacuum is held back by {who}, for {pluralize(self.transactions, 'transaction')} so far; "
            f"{pluralize(self.dead_rows, 'dead row')} slow down claims"
        )


def vacuum_holder(row: Row, *, has_watermark: bool) -> VacuumHolder | None:
    """Returns the holder in a row of vacuum.sql; None if it does no harm yet. `marked`: the sample has a mark."""
    if not ((has_watermark and row.lasting) or row.held_s >= _HELD_S or row.held_transactions >= _HELD_TRANSACTIONS):
        return None
    gid, database = printable_sql(row.gid or ""), printable_sql(row.database or "")
    remedy = format_message(_REMEDIES[row.kind], name=row.name, gid=gid, database=database)
    if row.application == "pg_dump":
        remedy = Message("let the backup finish; only if jobs fall too far behind, ", remedy)
    return row.into(VacuumHolder, transactions=row.held_transactions, remedy=remedy)
