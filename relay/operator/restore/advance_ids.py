"""`relay advance-ids`: moves the ids past all that were used before a restore or a failover."""

from dataclasses import dataclass

from relay.database import clock
from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.errors import RelayError
from relay.operator.restore.overtaking_jobs import OvertakingJobs, find_overtaking_jobs

#: The highest id that an operator can name. It leaves half of the ids that JavaScript represents exactly.
MAX_PAST_ID = 2**52


@dataclass(frozen=True, slots=True)
class AdvanceResult:
    """The sequence of job ids was at `from_id`, and new jobs get ids above `to_id`.

    `complete` is false if lost transactions may have used higher ids, since ids were ahead of the clock. `overtaking`
    has the jobs that were inserted too soon, if there are any.
    """

    from_id: int
    to_id: int
    complete: bool
    overtaking: OvertakingJobs | None


async def advance_ids(database: Database, *, past: int | None, actor: str, why: str | None) -> AdvanceResult:
    """Moves job ids to the database's clock, and above `past`. Raises RelayError if that clock may be wrong."""
    # A clock that is behind would miss ids, and the ids of one that is ahead could never be taken back.
    if abs(offset_s := await clock.measure_offset_s(database)) > clock.MAX_CLOCK_SKEW_S:
        raise RelayError(
            "nothing was changed: new ids are derived from the database's clock, which differs from this machine's by "
            f"{abs(offset_s):.0f} s; find out which clock is wrong, and synchronize it with NTP"
        )
    async with database.transaction() as transaction:
        [(from_id, to_id, ahead)] = await transaction.fetch("advance_ids", {"past": past})
        detail = as_jsonb({"from_id": from_id, "to_id": to_id, **({"why": why} if why else {})})
        await transaction.fetch(
            "operation", {"actor": actor, "verb": "advance-ids", "job_id": None, "destination": None, "detail": detail}
        )
    return AdvanceResult(
        from_id, to_id, complete=not ahead or past is not None, overtaking=await find_overtaking_jobs(database)
    )
