"""Serves each configured database: connects to it, disconnects while it has no work, and reconnects.

`supervisor` tracks the list of databases, and runs one `runner.DatabaseRunner` for each. `visitor` checks a database
for work, and `incident_check` for incidents. `findings_cache` caches a sleeping database's findings, and `departure`
reports a database that is removed from the list. The decision logic is in `relay.multidb`.
"""
