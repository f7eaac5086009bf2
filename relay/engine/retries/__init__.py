"""Schedules *early tries*: additional retries between a failed job's planned attempts, which speed up recovery.

An early try is an ordinary due retry that does not count toward `max_attempts`, so this package only has to set the
job's `run_at`. docs/reference/retries.md describes both rules.

| File           | Purpose                                                                                    |
|----------------|--------------------------------------------------------------------------------------------|
| early_tries.py | Rule 1: retry a job after one third of the time for which it has been failing              |
| recovery.py    | Rule 2: when a failing job succeeds, make similar retries due (expedite_retries.sql)       |
| recent.py      | Detects a receiver that is at capacity, so that throttled retries do not count as attempts |
| scheduler.py   | Applies both rules to the outcomes of one database                                         |
"""
