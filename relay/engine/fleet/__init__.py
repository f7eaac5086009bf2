"""The fleet is all replicas that serve one database. They learn of each other through their rows in outbox.replica.

heartbeat.py is the loop that publishes this replica's state every 5 s, and applies what the others have published:
their rate limits, and the Retry-After waits that they were asked for. state.py says what it publishes, and store.py has
its statements. fingerprints.py publishes hashes of URLs and secrets, which show whether the replicas have the same
configuration. health_reports.py records with each heartbeat which destinations deliver or fail, as verdict.py decides.
"""
