"""Settle: writes the outcomes of attempts to the database, which ends their leases, and advances the jobs' lanes.

settler.py collects the outcomes into batches, and tries again when a row is locked. store.py writes one batch in one
transaction. That transaction may also *chain*: it starts the next job of a lane on this replica, without a claim.
"""
