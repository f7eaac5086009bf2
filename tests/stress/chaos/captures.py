"""A captured table, its writer, and what must hold of its jobs. `oracle.judge` checks that they arrive in order."""

from psycopg import AsyncConnection

from tests.stress.chaos.producers import Producer

NAME, TOPIC = "mirror", "account"
#: The login of the table's owner runs this.
SETUP_SQL = b"""
CREATE TABLE account (id integer PRIMARY KEY, version integer NOT NULL);
SELECT outbox.capture('account');
"""

_WRITE = b"INSERT INTO account VALUES (%s, 1) ON CONFLICT (id) DO UPDATE SET version = account.version + 1"
_WRONG = b"""
SELECT a.id
  FROM account a
 WHERE ARRAY(SELECT (j.payload #>> '{row,version}')::integer
               FROM outbox.job j
              WHERE j.destination = 'mirror' AND (j.payload #>> '{row,id}')::integer = a.id
              ORDER BY j.id) <> ARRAY(SELECT generate_series(1, a.version))
"""


class Writer(Producer):
    """Inserts and updates rows, and no job."""

    async def _insert(self, connection: AsyncConnection) -> None:
        for id_ in sorted(self._rng.choices(range(20), k=self._rng.choice((1, 1, 2)))):
            await connection.execute(_WRITE, (id_,))


async def find_mismatched_rows(connection: AsyncConnection) -> list[int]:
    """Returns the rows whose jobs are not exactly their versions, in order."""
    return [id_ for (id_,) in await (await connection.execute(_WRONG)).fetchall()]
