"""A captured table, its writer, and a check that every row version has a job. `oracle.check` checks delivery order."""

from psycopg import AsyncConnection

from tests.stress.chaos.producers import Producer

NAME, TOPIC = "mirror", "account"
#: Runs as the role that owns the table.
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
              ORDER BY outbox.position_of(j)) <> ARRAY(SELECT generate_series(1, a.version))
"""


class Writer(Producer):
    """Inserts and updates rows of the captured table. It does not insert jobs directly."""

    async def _insert(self, connection: AsyncConnection) -> None:
        for id_ in sorted(self._rng.choices(range(20), k=self._rng.choice((1, 1, 2)))):
            await connection.execute(_WRITE, (id_,))


async def find_mismatched_rows(connection: AsyncConnection) -> list[int]:
    """Returns the ids of the rows that do not have exactly one job per version, in version order."""
    return [id_ for (id_,) in await (await connection.execute(_WRONG)).fetchall()]
