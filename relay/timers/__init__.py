"""Timers: events that an application schedules, and that become jobs unless it takes them back.

They do not enter the engine: a firing inserts ordinary jobs. schema/timers.sql has the table, and the functions that
decide under its locks. `relay.runtime.outbox` adds the loop.

| files  | for                                                        |
|--------|------------------------------------------------------------|
| firing | the loop that fires the due timers                         |
| *.sql  | its statements, and those that the commands run            |

Its other parts are named `timers` too, in cli and operator.
"""
