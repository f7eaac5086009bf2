"""Keeps reads cheap while a long transaction holds vacuum back, so that dead tuples pile up in the job indexes.

A reader then keeps a *mark*, a saved position in an index, and continues from there instead of reading past the dead
tuples again. positions.py decides where it may continue without missing a late commit, and marks.py has the statements.
full_scan.py finds the jobs for a first mark. unfinished_jobs.py computes from a mark's jobs what the sweep and the
reports would otherwise read from indexes. "Dead rows" and "dead entries" are PostgreSQL's dead tuples, and have nothing
to do with dead jobs.

The poller keeps its own mark. That of the sweep is stored with the *sample*, the row of gauges that
`relay.maintenance.gauges` writes every few seconds.
"""
