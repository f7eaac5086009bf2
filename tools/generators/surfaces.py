"""Adds the surfaces of the working tree to the recorded list."""

import asyncio
import sys
import tempfile
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tools.public_api import baseline
from tools.public_api.declared import collect_declared
from tools.public_api.endpoints import collect_endpoints
from tools.public_api.multidb import collect_multidb
from tools.public_api.multidb_api import collect_multidb_api
from tools.public_api.observed import collect_observed
from tools.public_api.sleep import collect_sleep


def find() -> set[str]:
    """Returns the surfaces of the working tree."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres, tempfile.TemporaryDirectory() as folder:
        return collect_declared() | asyncio.run(scenarios(sandbox, postgres, Path(folder)))


async def scenarios(sandbox: Sandbox, postgres: Postgres, folder: Path) -> set[str]:
    """Returns the surfaces that only a running installation shows."""
    found = await collect_observed(sandbox, postgres, folder) | await collect_endpoints(sandbox, postgres, folder)
    found |= await collect_sleep(sandbox, postgres, folder)
    return found | await collect_multidb(sandbox, postgres, folder) | await collect_multidb_api(postgres)


def main() -> None:
    """Adds to the list, unless a recorded surface is gone, or the keys of a command or route would be missing."""
    found = find()
    faults = [f"a recorded surface is missing: {lost}" for lost in baseline.read().missing(found)]
    faults += [
        f"the scenario gets no JSON from {name}: add it to commands.py or server.py"
        for name in baseline.find_uncovered(found)
    ]
    if faults:
        sys.exit("\n".join(faults))
    print(f"added {baseline.add(found)} entries to {baseline.FILE}")
