"""`outbox_producer` under the relay's name, for applications that write `from relay import producer`.

Only a clone uses this file. The wheel has the source of `outbox_producer` in its place (see pyproject.toml), so it
needs no other package and installs no file that the package outbox-producer also owns.
"""

from outbox_producer import Job, Schedule, Unschedule, Waker, asyncpg, psycopg, sqlalchemy

__all__ = ["Job", "Schedule", "Unschedule", "Waker", "asyncpg", "psycopg", "sqlalchemy"]
