"""Leases: after a job's `locked_until`, any replica may reclaim it. So the jobs of a dead replica are not lost.

Until a job is reclaimed, its owner can still renew the lease or settle the job, also after that time.

keeper.py renews the leases of this replica. sweep.py makes the jobs with an expired lease pending again, whichever
replica had claimed them, and repairs lanes. store.py has the statements on leases for both.
"""
