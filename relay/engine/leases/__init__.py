"""Leases: a claim is valid only until the job's `locked_until`, so the jobs of a replica that has died are not lost.

keeper.py renews the leases of this replica. sweep.py makes the jobs with an expired lease pending again, whichever
replica had claimed them, and repairs lanes. store.py has the statements on leases for both.
"""
