"""Replay and backfill: a replay sends delivered jobs again, and a backfill copies one destination's jobs to another.

Neither enters the engine: both only make jobs pending. `relay.runtime.outbox` adds the loop that carries out replays.
A backfill runs in its command, and not in a replica. The backfill of an already registered destination is a *merge*.

| files     | for                                                             |
|-----------|-----------------------------------------------------------------|
| replayer  | the loop that collects a replay's jobs, and makes them due      |
| backfills | reading how far each backfill has come                          |
| sql/      | the statements of both, including those that the commands run   |

Its other parts are named `replay` too, in cli and operator. The dashboard's part is `relay.web.admin.replay`.
"""
