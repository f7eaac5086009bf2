"""Per-entity ordering. A *lane* is the jobs with the same destination and entity key, and only its *holder* may run.

The holder is the lane's running job if there is one, and otherwise its first unfinished job. The holder's row lock is
the lane's mutex, as the header of claim.sql explains.

settle_lanes.sql advances a lane after its holder has finished. locking.py locks lanes for transactions other than
claims and settles. repair.py unblocks *stranded* lanes, whose first job is blocked although no job is running.
"""
