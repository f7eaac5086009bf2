"""After an upgrade by another login than the owner, each role can run every command that it could run before.

.venv/bin/pytest --length full tests/release/upgrade/test_roles.py
"""

import asyncio
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.database.schema.migrate import migrate
from tests.support.endpoints.installation import enable
from tests.support.installation import Installation
from tests.support.queries import value
from tests.support.releases import RELEASES, release_installation
from tests.support.schema.rows import connected
from tools.public_api import commands, endpoints

LOGINS = {"upgrade_relay": "outbox_relay", "upgrade_reader": "outbox_reader"}
FILTERS = ("--tenant acme", "--topic stored.*", "--entity stored-1-1", "--since 1h", "--until 1h", "--error 503")
LINES = (
    *(f"{verb} list {each}" for verb in ("job", "dead") for each in FILTERS),
    *(f"job list {each}" for each in ("--status waiting", "--idempotency-key k", "--payload $.n", "--sort oldest")),
    *(f"endpoint list {each}" for each in ("--tenant acme", "--state failing")),
    *(f"endpoint {each}" for each in ("show <name>", "jobs <name> --status dead", "jobs <name> --since 1h")),
    *("job show <dead>", "job show --key k", "job show {done}", "operations --job {dead}", "replay list"),
    *(f"{each} --destination archive --dry-run" for each in ("dead redrive --all", "dead discard --all", "job cancel")),
    *commands.BEFORE_SYNC,
    *commands.READS,
    *commands.CHANGES,
    *commands.LAST,
    *(f"endpoint {each}" for each in endpoints.COMMANDS[1:]),
)
# Runs each command in a forked process to avoid repeating the imports. Prints a JSON object that maps each command to
# whether the database denied it a privilege.
DRIVER = """
import importlib, json, os, pkgutil, sys, tempfile
import relay.__main__, relay.cli
for module in pkgutil.iter_modules(relay.cli.__path__, "relay.cli."):
    importlib.import_module(module.name)
refused = {}
for line in json.load(sys.stdin):
    with tempfile.TemporaryFile() as said:
        if not (pid := os.fork()):
            os.dup2(said.fileno(), 1), os.dup2(said.fileno(), 2)
            sys.argv[1:] = line.split()
            try:
                relay.__main__.main()
            except SystemExit as end:
                sys.stdout.flush(), sys.stderr.flush(), os._exit(end.code or 0)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        said.seek(0)
        if code != 2:
            refused[line] = code == 3 or b"permission denied" in said.read()
print(json.dumps(refused))
"""


def refusals(installation: Installation, python: str, dsn: str, lines: list[str]) -> dict[str, bool]:
    """Maps each command that the release supports to whether it failed for lack of a database privilege."""
    environment = installation.environment | {"RELAY_DATABASE_DSN": dsn}
    done = subprocess.run(
        [python, "-c", DRIVER], input=json.dumps(lines), env=environment, capture_output=True, text=True, check=True
    )
    return json.loads(done.stdout)


@pytest.mark.timeout(300)
@pytest.mark.usefixtures("template")
@pytest.mark.long
async def test_each_role_can_still_run_its_commands_after_an_upgrade_from_schema_44(
    sandbox, postgres, tmp_path, new_database, receiver
):
    [commit] = [each for each, schema in RELEASES.items() if schema == 44]
    name, owner = conninfo_to_dict(new_database)["dbname"], f"owner_{commit}"
    async with connected(new_database) as admin:
        await admin.execute(f"CREATE ROLE {owner} LOGIN CREATEROLE; ALTER DATABASE {name} OWNER TO {owner}".encode())
        await admin.execute(f"CREATE ROLE member_{commit} LOGIN IN ROLE {owner}".encode())
        for login, role in LOGINS.items():
            await admin.execute(f"CREATE ROLE {login}_{commit} LOGIN IN ROLE {role}".encode())
        old = await asyncio.to_thread(
            release_installation, commit, sandbox, tmp_path, make_conninfo(new_database, user=owner)
        )
        destinations = {each: {"url": receiver.url("/"), "topics": ["order.*"]} for each in ("billing", "search")}
        await enable(old, destinations=destinations)
        await admin.execute(Path(__file__).with_name("stored.sql").read_bytes())
        added = json.loads((await old.command("endpoint", "add", "acme", receiver.url("/"), "--json")).output)
        of_endpoint = (
            "INSERT INTO outbox.job (topic, tenant, payload) VALUES ('invoice.sent', 'acme', '{}') RETURNING id"
        )
        dead = await value(admin, of_endpoint)
        await admin.execute(
            "UPDATE outbox.job SET status = 'dead', finished_at = now(), holds_lane = false WHERE id = %s", [dead]
        )
        jobs = dict(await (await admin.execute("SELECT status, min(id) FROM outbox.job GROUP BY 1")).fetchall())

    def filled(line: str) -> str:
        line = line.replace("<name>", added["endpoint"]["name"]).replace("<dead>", str(dead))
        line = re.sub(r"\{(\w+)\}", lambda job: str(jobs.get(job[1], jobs["dead"])), line)
        return line.replace("{{", "{").replace("}}", "}")

    lines = [filled(each) for each in LINES]
    today = Installation(sandbox, tmp_path, new_database)
    today.environment |= {key: old.environment[key] for key in ("ENDPOINT_KEY", "OTHER_KEY")}
    python = str(Path(old.environment["PYTHONPATH"]) / ".venv/bin/python")
    for login in LOGINS:
        earlier, later = (postgres.create_database(f"{login}_{commit}_{n}", template=name) for n in range(2))
        await migrate(make_conninfo(later, user=f"member_{commit}"), endpoints=True)
        user = f"{login}_{commit}"
        before, after = await asyncio.gather(
            asyncio.to_thread(refusals, old, python, make_conninfo(earlier, user=user), lines),
            asyncio.to_thread(refusals, today, sys.executable, make_conninfo(later, user=user), lines),
        )
        permitted = [line for line, refused in before.items() if not refused]
        assert len(permitted) > 30
        assert any(before.values()) or login == "upgrade_relay"
        assert [line for line in permitted if after.get(line, True)] == []
