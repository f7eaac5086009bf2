"""Creates the parts of a replica, connects them, and starts and stops them.

A `replica.Replica` has two halves. `process.Process` has what belongs to the process, and `outbox/` what belongs to the
database. The outbox uses the process; the process does not know the outbox. `run` has the order of the start, and
`shutdown` that of the stop.
"""
