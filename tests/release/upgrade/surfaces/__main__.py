"""Adds the surfaces of the working tree to the recorded list: `make surfaces`."""

import asyncio
import sys
import tempfile
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.release.upgrade.surfaces import lists
from tests.release.upgrade.surfaces.databases import of_databases
from tests.release.upgrade.surfaces.databases_api import of_databases_api
from tests.release.upgrade.surfaces.declared import declared
from tests.release.upgrade.surfaces.endpoints import of_endpoints
from tests.release.upgrade.surfaces.observed import observed
from tests.release.upgrade.surfaces.sleep import of_sleep
from tests.support.postgres import Postgres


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
    print(f"added {lists.add(found)} entries to {lists.FILE}")  # noqa: T201


if __name__ == "__main__":
    main()
