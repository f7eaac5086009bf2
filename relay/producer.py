"""Re-exports `outbox_producer`, for applications that use `from relay import producer`.

This file is used only in a source checkout. The wheel replaces it with a copy of `outbox_producer` (see
pyproject.toml), so the wheel neither depends on the outbox-producer package nor installs files that conflict with it.
"""

from outbox_producer import Job, Schedule, Unschedule, Waker, asyncpg, psycopg, sqlalchemy

__all__ = ["Job", "Schedule", "Unschedule", "Waker", "asyncpg", "psycopg", "sqlalchemy"]
