"""The Django project of docs/produce/customer-webhooks.md, built from the page's code blocks."""

import contextlib
import os
import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import psycopg

from relay.local.sandbox import Sandbox
from tests.support.environment import new_sandbox
from tests.support.markdown import ROOT, snippet
from tests.support.ports import free_port
from tests.support.postgres import Postgres

PAGE = "docs/produce/customer-webhooks.md"
FILES = {
    "shop/migrations/0002_outbox.py": "migration",
    "shop/orders.py": "orders",
    "shop/views.py": "views",
    "config/urls.py": "urls",
    "relay.yaml": "configuration",
}

# The setup that the page assumes the application already has.
_USERS = b"CREATE ROLE shop_owner LOGIN CREATEDB; CREATE ROLE shop LOGIN"
_OWNER = b"""
ALTER DATABASE shop OWNER TO shop_owner;
ALTER DEFAULT PRIVILEGES FOR ROLE shop_owner IN SCHEMA public GRANT ALL ON TABLES TO shop;
"""
_SETTINGS = """
INSTALLED_APPS += ["shop"]
DATABASES["default"] = dict(ENGINE="django.db.backends.postgresql", NAME="shop", HOST="127.0.0.1", PORT={})
"""


@dataclass(frozen=True)
class Shop:
    """The example project in `folder`. `ports` maps each port on the docs page to a free local port."""

    sandbox: Sandbox
    folder: Path
    ports: Mapping[int, int]
    environment: dict[str, str]

    def block(self, name: str) -> str:
        """Returns a code block of the page, with this test's addresses and paths substituted."""
        ours = {
            "db.example": f"127.0.0.1:{self.ports[5432]}",
            "https://app.example": f"https://127.0.0.1:{self.ports[443]}",
            "listen 443": f"listen 127.0.0.1:{self.ports[443]}",
            "/etc/ssl": str(self.folder),
            **{str(port): str(self.ports[port]) for port in (8000, 8080, 8081)},
        }
        # Replace in a single pass, because a substituted port number may contain a port number from the page.
        return re.sub("|".join(map(re.escape, ours)), lambda found: ours[found[0]], snippet(PAGE, name))

    def run(self, script: str) -> str:
        """Runs a shell script in the project, and returns its output. Fails if any command in the script fails."""
        done = subprocess.run(
            ["bash", "-ec", script], cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def export(self, name: str) -> None:
        """Runs a shell block of the page, and keeps the environment variables that the block exports."""
        variables = self.run(f"{self.block(name)}env -0").split("\0")[:-1]
        self.environment.update(each.split("=", 1) for each in variables)

    def start(self, command: str) -> None:
        """Starts a background process in the project. Closing the sandbox stops the process."""
        argv = ["bash", "-c", f'cd "$0" && exec {command}', str(self.folder)]
        self.sandbox.start(argv, log=self.folder / "processes.log", env=self.environment)


@contextlib.contextmanager
def shop(folder: Path) -> Iterator[Shop]:
    """Yields the unmigrated project with its roles and files, on a separate cluster because roles are cluster-wide."""
    with (
        new_sandbox() as sandbox,
        Postgres(sandbox, options={"fsync": "off"}, tcp=True, quick_sessions=True) as postgres,
    ):
        ports = {5432: postgres.port, **{port: free_port() for port in (443, 8000, 8080, 8081)}}
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": f"{ROOT}:{ROOT / 'producers/python'}",
            "PGUSER": "shop",
        }
        project = Shop(sandbox, folder, ports, environment)
        with psycopg.connect(postgres.create_database("shop"), autocommit=True) as connection:
            for statements in (_USERS, _OWNER, project.block("roles").encode()):
                connection.execute(statements)

        project.run("python -m django startproject config . && mkdir shop && touch shop/__init__.py")
        with (folder / "config/settings.py").open("a") as settings:
            settings.write(_SETTINGS.format(postgres.port))
        (folder / "shop/models.py").write_text(project.block("models"))
        project.run("python manage.py makemigrations shop")

        project.run(project.block("script"))
        for file, name in FILES.items():
            (folder / file).write_text(project.block(name))
        yield project
