"""Checks each finished history against the job table and the log of all job status changes."""

from psycopg import AsyncConnection

from tests.support.history import OVERTAKEN

# Jobs that are neither final nor blocked by a dead job.
_UNFINISHED = b"""
SELECT j.id, j.entity_key, j.status
  FROM outbox.job j
 WHERE j.destination = %(name)s
   AND j.status NOT IN ('done', 'dead', 'discarded')
   AND NOT EXISTS (SELECT FROM outbox.job d
                    WHERE d.status = 'dead' AND d.holds_lane
                      AND d.destination = j.destination AND d.entity_key = j.entity_key
                      AND outbox.position_of(d) < outbox.position_of(j))
 ORDER BY j.id
"""
# Jobs that were deleted although they were not dead.
_VANISHED = b"""
SELECT h.job_id, h.entity_key
  FROM chaos.history h
 WHERE h.destination = %(name)s AND h.was IS NULL AND NOT EXISTS (SELECT FROM outbox.job j WHERE j.id = h.job_id)
   AND NOT EXISTS (SELECT FROM chaos.history d WHERE d.job_id = h.job_id AND d.was = 'dead' AND d.status = 'deleted')
"""
# Jobs that started while another job in the same lane was running.
_OVERLAPS = b"""
SELECT job_id, entity_key, other
  FROM (SELECT job_id, entity_key, status,
               lag(job_id) OVER lane AS other, lag(status) OVER lane AS before
          FROM chaos.history
         WHERE destination = %(name)s AND (status = 'running' OR was = 'running')
        WINDOW lane AS (PARTITION BY entity_key ORDER BY at)) turn
 WHERE status = 'running' AND before = 'running'
"""


async def find_violations(connection: AsyncConnection, name: str) -> list[str]:
    """Returns a message for each stranded, vanished or overlapping job in the finished history `name`."""
    unfinished = await (await connection.execute(_UNFINISHED, {"name": name})).fetchall()
    vanished = await (await connection.execute(_VANISHED, {"name": name})).fetchall()
    overlaps = await (await connection.execute(_OVERLAPS, {"name": name})).fetchall()
    return [
        *(f"job {id_} of {lane} is left {status}, and nothing will start it" for id_, lane, status in unfinished),
        *(f"job {id_} of {lane} was committed and has disappeared" for id_, lane in vanished),
        *(f"job {id_} of {lane} started while {other} ran" for id_, lane, other in overlaps),
    ]


async def find_order_violations(connection: AsyncConnection) -> dict[str, list[str]]:
    """Returns the claims that overtook an earlier job that was visible and unfinished, grouped by history name."""
    found: dict[str, list[str]] = {}
    for id_, name, lane, lower, _ in await (await connection.execute(OVERTAKEN)).fetchall():
        found.setdefault(name, []).append(f"job {id_} of {lane} was claimed before {lower}, which was unfinished")
    return found
