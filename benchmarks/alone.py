"""The command line of a measurement that runs alone: python -m benchmarks.trickle [SIDE …] [--postgres 15]."""

import argparse
import asyncio
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar

from benchmarks.running import Running, running
from benchmarks.sides import LEFT_OUT, PEERS, RELAY, Side
from benchmarks.stage import watched
from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres

_T = TypeVar("_T")


def alone(
    description: str | None,
    measure: Callable[[Running, float], Coroutine[Any, Any, _T]],
    table: Callable[[Sequence[_T]], None],
    *,
    sides: Sequence[Side] = (RELAY, *PEERS),
    **amount: float,
) -> None:
    """Measures each side while it runs, and prints the table."""
    with chosen(description, sides, **amount) as (sandbox, postgres, named, value):

        async def measured(side: Side) -> _T:
            async with running(sandbox, postgres, side) as started:
                return await measure(started, value)

        table([asyncio.run(measured(side)) for side in named])


@contextmanager
def chosen(
    description: str | None, sides: Sequence[Side], **amount: float
) -> Iterator[tuple[Sandbox, Postgres, list[Side], float]]:
    """A server, the sides that the command line names, or all, and the value of its one option, `amount`."""
    [(name, default)] = amount.items()
    names = list(dict.fromkeys(side.system for side in sides))
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sides", nargs="*", metavar="SIDE", help=f"{', '.join(names)}; without one, all of them")
    parser.add_argument("--postgres", default="embedded", metavar="MAJOR", help="another version than the demo's")
    parser.add_argument(f"--{name}", type=float, default=default, help=f"{default:g} by default")
    arguments = parser.parse_args()
    if unknown := set(arguments.sides) - set(names):
        parser.error(f"no such side: {', '.join(unknown)} {LEFT_OUT}")
    with Sandbox() as sandbox, watched(sandbox, major=arguments.postgres) as postgres:
        named = [side for side in sides if side.system in (arguments.sides or names)]
        yield sandbox, postgres, named, getattr(arguments, name)
