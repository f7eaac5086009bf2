"""Adds the surfaces of the working tree to the recorded list."""

import asyncio
import sys
import tempfile
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tools.surfaces import lists
from tools.surfaces.databases import of_databases
from tools.surfaces.databases_api import of_databases_api
from tools.surfaces.declared import declared
from tools.surfaces.endpoints import of_endpoints
from tools.surfaces.observed import observed
from tools.surfaces.sleep import of_sleep


def find() -> set[str]:
    """Returns the surfaces of the working tree."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres, tempfile.TemporaryDirectory() as folder:
        return declared() | asyncio.run(scenarios(sandbox, postgres, Path(folder)))


async def scenarios(sandbox: Sandbox, postgres: Postgres, folder: Path) -> set[str]:
    """Returns the surfaces that only a running installation shows."""
    found = await observed(sandbox, postgres, folder) | await of_endpoints(sandbox, postgres, folder)
    found |= await of_sleep(sandbox, postgres, folder)
    return found | await of_databases(sandbox, postgres, folder) | await of_databases_api(postgres)


def main() -> None:
    """Adds to the list, unless a recorded surface is gone, or the keys of a command or route would be missing."""
    found = find()
    faults = [f"a recorded surface is missing: {lost}" for lost in lists.read().missing(found)]
    faults += [
        f"the scenario gets no JSON from {name}: add it to commands.py or server.py" for name in lists.unvisited(found)
    ]
    if faults:
        sys.exit("\n".join(faults))
    print(f"added {lists.add(found)} entries to {lists.FILE}")
