"""Lease renewal and crash recovery. Once a job's `locked_until` has passed, any replica may reclaim the job.

This ensures that a crashed replica's jobs are not lost. Until a job is actually reclaimed, its owner can still renew
the expired lease or settle the job.

keeper.py renews this replica's leases. sweep.py returns jobs with expired leases to pending, whichever replica claimed
them, and repairs lanes. store.py runs the SQL statements for both.
"""
