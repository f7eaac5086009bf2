"""A new Node.js application, and the steps of docs/produce/node.md that add the outbox to it."""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from psycopg.conninfo import conninfo_to_dict

from tests.release.languages.time_zones import APPLICATION_ZONE
from tests.support.markdown import snippet, text
from tests.support.npm import PACKAGES, modules

PAGE = "docs/produce/node.md"
DRIVERS = Path(__file__).parent / "producers"

_LIBRARIES = (
    *PACKAGES,
    "@electric-sql/pglite@0.6",
    "@prisma/orm-postgres@8.0.1",  # the CLI rejects any version other than the one that it depends on
    "drizzle-kit@0.31",
    "kysely@0.29",
    "postgres@4",
    "prisma@8.0.2",
    "typeorm@1",
    "vitest@5",
)


def node_modules() -> Path:
    return modules("guide", _LIBRARIES)


def producer_examples() -> str:
    """Returns the code in the page's section "Enqueue a job" as one module."""
    section = text(PAGE).partition("\n## Enqueue a job\n")[2].partition("\n## ")[0]
    return "\n".join(block.partition("```")[0] for block in section.split("```js\n")[1:])


@dataclass
class NodeApp:
    """An application with the page's examples in `orders.js`, which connects to `dsn`."""

    folder: Path
    dsn: str

    def create(self) -> NodeApp:
        shutil.copytree(DRIVERS / "node", self.folder)
        (self.folder / "node_modules").symlink_to(node_modules())
        self.write("package.json", '{"type": "module", "scripts": {"relay": "relay"}}')
        self.write("orders.js", producer_examples())
        return self

    def write(self, name: str, content: str) -> None:
        (self.folder / name).parent.mkdir(exist_ok=True)
        (self.folder / name).write_text(content)

    def replace(self, name: str, old: str, new: str) -> None:
        content = (self.folder / name).read_text()
        assert old in content
        self.write(name, content.replace(old, new, 1))

    def emit_prisma_contract(self) -> None:
        self.shell("npx prisma contract emit")

    def export_schema(self) -> None:
        self.shell(snippet(PAGE, "export"))

    @property
    def url(self) -> str:
        """The application's DATABASE_URL, with parameters that Prisma and node-postgres users add."""
        query = "schema=public&connection_limit=5&uselibpqcompat=true"
        return "postgresql://{user}@{host}:{port}/{dbname}?".format_map(conninfo_to_dict(self.dsn)) + query

    def shell(self, script: str, *, succeeds: bool = True, variables: Mapping[str, str] | None = None) -> str:
        """Runs a script in the application's directory, and returns its output."""
        environment = {
            "HOME": str(self.folder),
            **(variables or {}),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": os.environ.get("PYTHONPATH", ""),
            "DATABASE_URL": self.url,
            "TEST_DATABASE_URL": self.url,
            "TZ": APPLICATION_ZONE,
            "NO_COLOR": "1",
            # Keep npm and Prisma from checking for updates, and Prisma from sending telemetry.
            "npm_config_offline": "true",
            "npm_config_update_notifier": "false",
            "NO_UPDATE_NOTIFIER": "1",
            "DO_NOT_TRACK": "1",
        }
        done = subprocess.run(
            ["bash", "-ec", script],
            cwd=self.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert (done.returncode == 0) == succeeds, done.stdout + done.stderr
        return done.stdout + done.stderr
