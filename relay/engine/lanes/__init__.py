"""Lanes keep jobs in order. A lane is the jobs of one destination and entity key, and only its *holder* may run.

The holder is the lane's running job, or else its first unfinished one; the header of claim.sql explains how its row
lock serves as the lane's mutex. settle_lanes.sql advances a lane after its holder has finished. locking.py locks lanes
for transactions other than claims and settles, and repair.py advances the *stranded* lanes, whose first job is blocked
although no job runs.
"""
