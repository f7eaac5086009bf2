"""Keeps queries cheap while a long transaction blocks vacuum and dead tuples accumulate in the job indexes.

A reader then saves a *watermark*, a position in an index, and resumes from there instead of scanning the same dead
tuples again. Dead tuples are PostgreSQL's obsolete row versions, and are unrelated to dead jobs.

| File               | Purpose                                                                                 |
|--------------------|-----------------------------------------------------------------------------------------|
| positions.py       | Decides where a reader can resume without missing a late commit                         |
| watermarks.py      | Runs the queries that resume from a watermark                                           |
| full_scan.py       | Lists the unfinished jobs for a new watermark                                           |
| unfinished_jobs.py | Derives counts, expired leases and stuck lanes from that list, without scanning indexes |

The poller keeps its own watermark. The watermark of the sweep, which reclaims expired leases and repairs lanes, is
stored in outbox.sample: the row of gauges that `relay.maintenance.gauges` writes every few seconds.
"""
