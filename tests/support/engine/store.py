"""Combines the claim, settle and lease stores in one object, so that a test can act as a replica."""

from relay.database.connection.pool import Database
from relay.engine.claim.store import ClaimStore
from relay.engine.lease_owner import LeaseOwner
from relay.engine.leases.store import LeaseStore
from relay.engine.settle.store import SettleStore


class Store(ClaimStore, SettleStore, LeaseStore):
    """Claims, settles, renews and reclaims as the replica `locked_by`."""

    def __init__(self, database: Database, *, locked_by: str, lease_s: float, keep_done: bool = True) -> None:
        owner = LeaseOwner(database, locked_by, float(lease_s))
        ClaimStore.__init__(self, owner)
        SettleStore.__init__(self, owner, keep_done=keep_done)
        LeaseStore.__init__(self, owner)
