"""Moves jobs to the end of their lanes, as the commit of an overtaken transaction does."""

#: Gives one job, whose id is the parameter, a new position.
MOVE_SQL = "UPDATE outbox.job SET relay_sequence = nextval('outbox.job_id_seq') WHERE id = %s RETURNING relay_sequence"
#: Moves the ordered jobs that the current transaction has inserted outside of savepoints, in their original order.
MOVE_OWN_SQL = """
UPDATE outbox.job j
   SET relay_sequence = m.position
  FROM (SELECT id, nextval('outbox.job_id_seq') AS position
          FROM (SELECT id FROM outbox.job
                 WHERE holds_lane AND entity_key IS NOT NULL AND xmin = pg_current_xact_id()::xid
                 ORDER BY id) own) m
 WHERE j.id = m.id"""


async def move_jobs(connection, *ids):
    """Moves the jobs in the given order, and returns their positions. The connection must be the owner's."""
    return [(await (await connection.execute(MOVE_SQL, [each])).fetchone())[0] for each in ids]
