"""`relay advance-ids`: advances the id sequences past the ids that another outbox has used."""

from dataclasses import dataclass

from relay.database import clock
from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.errors import RelayError

#: The highest value allowed for `past`. It is half of JavaScript's safe integer range, which leaves room for new ids.
MAX_PAST_ID = 2**52


@dataclass(frozen=True, slots=True)
class AdvanceResult:
    """The result of advancing the job id sequence from `from_id`. New jobs get ids above `to_id`.

    The target id is derived from the clock. `complete` is false if the existing ids were already above that target and
    no `past` id was given, because another outbox may then have used even higher ids.
    """

    from_id: int
    to_id: int
    complete: bool


async def advance_ids(database: Database, *, past: int | None, actor: str, why: str | None) -> AdvanceResult:
    """Advances the job id sequence to a value derived from the database clock, and above `past` if given.

    Raises RelayError if the database clock differs too much from this machine's clock.
    """
    # The new id is derived from the database clock. If that clock is slow, some used ids would not be skipped. If it is
    # fast, the sequence would jump too far, which cannot be undone.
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
    return AdvanceResult(from_id, to_id, complete=not ahead or past is not None)
