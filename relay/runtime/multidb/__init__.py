"""Serves each database of the list: connects to it, disconnects while it has no work, and reconnects.

`supervisor` follows the list, and runs one `served.DatabaseRunner` for each database. `visitor` asks a database for
work, `findings_cache` keeps its findings while it sleeps, and `departure` reports it when it leaves the list. The rules
are in `relay.databases`.
"""
