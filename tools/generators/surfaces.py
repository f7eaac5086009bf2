"""Records the working tree's documented public interfaces in tests/release/upgrade/surfaces.txt."""

import asyncio
import sys
import tempfile
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.postgres import Postgres
from tools.public_api import baseline
from tools.public_api.declared import collect_declared
from tools.public_api.documented import select_documented
from tools.public_api.endpoints import collect_endpoints
from tools.public_api.multidb import collect_multidb
from tools.public_api.multidb_api import collect_multidb_api
from tools.public_api.observed import collect_observed
from tools.public_api.sleep import collect_sleep


def find() -> set[str]:
    """Returns the baseline entries for all public interfaces of the working tree."""
    with Sandbox() as sandbox, Postgres(sandbox, tcp=True) as postgres, tempfile.TemporaryDirectory() as folder:
        return collect_declared() | asyncio.run(scenarios(sandbox, postgres, Path(folder)))


async def scenarios(sandbox: Sandbox, postgres: Postgres, folder: Path) -> set[str]:
    """Returns the public interfaces that can be observed only in a running installation."""
    found = await collect_observed(sandbox, postgres, folder) | await collect_endpoints(sandbox, postgres, folder)
    found |= await collect_sleep(sandbox, postgres, folder)
    return found | await collect_multidb(sandbox, postgres, folder) | await collect_multidb_api(postgres)


def main() -> None:
    """Rewrites the baseline and prints the dropped entries. Fails if no scenario calls a JSON command or route."""
    found = find()
    if uncovered := baseline.find_uncovered(found):
        sys.exit(f"no scenario gets JSON from {', '.join(uncovered)}: add a call to commands.py or server.py")
    documented = select_documented(found)
    for entry in baseline.find_missing(baseline.read(), documented):
        print(f"dropped: {entry}")
    baseline.write(documented)
