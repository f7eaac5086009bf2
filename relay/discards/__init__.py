"""Discards waiting jobs that have expired, or that a later job supersedes under `latest_only`.

expiry.py contains the loops that scan waiting jobs, and supersede.py the loop that checks a claimed job before it is
sent. store.py runs the SQL for these loops, and filtering.py evaluates filters on stored payloads. The discard rules
are in `relay.rules.matching.discard`.
"""
