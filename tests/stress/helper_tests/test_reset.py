"""The reset between tests, whose session outlives each test."""

from tests.support.queries import Connection, value
from tests.support.reset import Resetter

INSERT = "INSERT INTO outbox.job (topic, payload) VALUES ('t', '{}')"
TERMINATE = """
SELECT count(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity
 WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""


async def test_reset_works_after_its_session_was_terminated(
    database: str, connection: Connection, resetter: Resetter
) -> None:
    await connection.execute(INSERT)
    await connection.execute(TERMINATE)
    await resetter.empty(database)
    assert await value(connection, "SELECT count(*) FROM outbox.job") == 0
