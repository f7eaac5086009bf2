"""`make coverage` includes the lines run by a forked command, even if the test kills the command."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from coverage import Coverage

from tests.support.guard.coverage_hook import ROOT, VARIABLE
from tests.support.program import environment_with

# The command is killed while it waits for a server that accepts the connection and never responds.
PROGRAM = """
import socket
from pathlib import Path
from tests.support.command import ForkedProcess

with socket.create_server(("127.0.0.1", 0)) as server:
    variables = {"RELAY_DATABASE_DSN": f"host=127.0.0.1 port={server.getsockname()[1]}"}
    command = ForkedProcess(["migrate"], variables, Path.cwd(), stdout=1, stderr=2)
    with server.accept()[0]:
        command.kill()
        print(command.pid, command.wait())
"""


@pytest.mark.long
@pytest.mark.skipif(VARIABLE in os.environ, reason="the measurement that is running would take the data")
def test_killed_command_still_saves_coverage_data(tmp_path: Path) -> None:
    environment = environment_with(**{VARIABLE: str(tmp_path)})
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], env=environment, cwd=tmp_path)
    pid, code = map(int, output.split())
    combined = Coverage(tmp_path / "combined")
    combined.combine([str(each) for each in tmp_path.glob(f"data.*pid{pid}.*")])
    assert code == -9
    assert combined.get_data().lines(str(ROOT / "relay/database/schema/migrate.py"))
