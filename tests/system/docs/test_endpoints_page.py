"""Runs the examples in docs/produce/endpoints.md with the test's own database and ports."""

import asyncio
import contextlib
import json
import os
import re
import shlex
import signal
import sys
from pathlib import Path

import psycopg
import pytest
from standardwebhooks import Webhook

from relay.local.devenv import DSN
from relay.local.postgres import find_binaries
from tests.support.markdown import ROOT, snippet
from tests.support.ports import free_port
from tests.support.queries import rows
from tests.support.receiver import Receiver

PAGE = "docs/produce/endpoints.md"


@pytest.mark.timeout(300)
@pytest.mark.needs("curl")
@pytest.mark.long
async def test_endpoints_guide_adds_an_endpoint_and_delivers_a_signed_event(
    new_database: str, receiver: Receiver, tmp_path: Path
) -> None:
    ours = {
        "8080": str(free_port()),
        "127.0.0.1:8099": f"127.0.0.1:{receiver.port}",
        DSN: shlex.quote(new_database),
        "make -s psql": f"{find_binaries() / 'psql'} -X -q -v ON_ERROR_STOP=1 -d {shlex.quote(new_database)}",
    }
    page = "".join(snippet(PAGE, name) for name in ("configure", "add", "insert"))
    assert all(theirs in page for theirs in ours)
    # Replace in one pass, because a test port may contain a documented port as a substring.
    script = re.sub("|".join(map(re.escape, ours)), lambda found: ours[found[0]], page)
    clean = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    clean = {name: value for name, value in clean.items() if not name.startswith(("RELAY_", "OTEL_"))}
    with (tmp_path / "printed").open("w") as printed:
        shell = await asyncio.create_subprocess_exec(
            "bash", "-e", "-c", f'relay() {{ {sys.executable} -m relay "$@"; }}\n{script}',
            cwd=tmp_path, env={**clean, "PYTHONPATH": str(ROOT)}, stdout=printed, start_new_session=True,
        )  # fmt: skip
    try:
        assert await shell.wait() == 0
        [arrival, *_] = await receiver.wait_until(bool, timeout_s=120)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    secret = json.loads((tmp_path / "printed").read_text().splitlines()[-1])["secret"]
    assert (arrival.path, Webhook(secret).verify(arrival.body, dict(arrival.headers))) == (
        "/hooks/acme",
        {"order_id": 42},
    )

    # The replica has stopped and no job is inserted, so nothing is sent to the host in the SQL example.
    async with await psycopg.AsyncConnection.connect(new_database, autocommit=True) as connection:
        await connection.execute(f"SET ROLE outbox_endpoints; {snippet(PAGE, 'sql')} RESET ROLE".encode())
        verbs = await rows(
            connection, "SELECT verb FROM outbox.operation WHERE detail ->> 'tenant' = 'globex' ORDER BY id"
        )
    assert verbs == [("endpoint add",), ("endpoint change",), ("endpoint delete",)]
