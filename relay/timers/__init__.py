"""Timers: events that an application schedules, and that become jobs unless it cancels them first.

Firing a timer inserts ordinary jobs, so the engine contains no timer code. schema/timers.sql defines the table, and the
functions that lock and change timers. `firing` contains the loop that fires due timers, which `relay.runtime.outbox`
starts.

See also `relay.cli.timers` and `relay.operator.timers`.
"""
