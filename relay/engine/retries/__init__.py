"""Retries: when a failed job is sent again before its planned attempt. docs/reference/retries.md has both rules.

Such an *early try* is an ordinary due retry, which uses no attempt. So these files only decide a job's `run_at`.

| file        | has                                                                               |
|-------------|-----------------------------------------------------------------------------------|
| schedule.py | rule 1: a job waits a third of the time for which it has been failing             |
| recovery.py | rule 2: a job that arrives brings others along, by expedite_retries.sql                |
| recent.py   | whether a receiver is full, so that its refusals are free                         |
| loop.py     | applies the rules to the outcomes of one source                                   |
"""
