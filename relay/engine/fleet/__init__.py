"""Coordinates the *fleet*: all replicas that serve one database. They communicate through rows in outbox.replica.

| File               | Purpose                                                                                   |
|--------------------|-------------------------------------------------------------------------------------------|
| heartbeat.py       | Publishes this replica's state every 5 s, and applies shared rate limits and Retry-Afters |
| state.py           | Builds the published state of a destination                                               |
| store.py           | Reads and writes outbox.replica                                                           |
| fingerprints.py    | Hashes URLs and secrets, to detect replicas whose configurations differ                   |
| health_reports.py  | Records each destination's deliveries and failures with every heartbeat                   |
| health_decision.py | Decides whether failures indicate a failing destination or only poison jobs               |
"""
