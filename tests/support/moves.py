"""Moves jobs to the end of their lanes, as the commit of an overtaken transaction does."""

#: Gives one job, whose id is the parameter, a new position.
MOVE_SQL = "UPDATE outbox.job SET relay_sequence = nextval('outbox.job_id_seq') WHERE id = %s RETURNING relay_sequence"


async def move_jobs(connection, *ids):
    """Moves the jobs in the given order, and returns their positions. The connection must be the owner's."""
    return [(await (await connection.execute(MOVE_SQL, [each])).fetchone())[0] for each in ids]
