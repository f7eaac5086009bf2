"""What an idle side costs per minute."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass

from benchmarks.alone import alone
from benchmarks.running import Running

_POLLS_QUICKLY_S = 2.0  # before it is idle


@dataclass(frozen=True)
class Rest:
    """Statements, and CPU time of the client and of PostgreSQL, per minute."""

    side: str
    statements: float
    client_ms: float
    postgres_ms: float


async def rest(side: Running, seconds: float) -> Rest:
    """Measures a side for `seconds`, from 2 s after its last job."""
    await asyncio.sleep(_POLLS_QUICKLY_S)
    spending, began_s = side.spending(), time.monotonic()
    await asyncio.sleep(seconds)
    cost, minutes = spending(), (time.monotonic() - began_s) / 60
    return Rest(
        side.stage.side.system,
        cost.used.statements / minutes,
        1000 * cost.client_s / minutes,
        1000 * cost.postgres_s / minutes,
    )


def table(found: Sequence[Rest]) -> None:
    """Prints a row for each side."""
    print(f"\nidle, per minute:\n{'':24}{'statements':>12}{'client ms':>11}{'PG ms':>7}")
    for each in found:
        print(f"{each.side:24}{each.statements:12.0f}{each.client_ms:11.0f}{each.postgres_ms:7.0f}", flush=True)


if __name__ == "__main__":
    alone(__doc__, rest, table, seconds=60)
