"""Discards the waiting jobs that have expired, or that a later job supersedes under `latest_only`.

expiry.py has the loops that scan waiting jobs, and supersede.py the loop that checks a claimed job before it is sent.
store.py has their statements, and filtering.py evaluates filters on stored payloads. The rules themselves are in
`relay.rules.matching.discard`.
"""
