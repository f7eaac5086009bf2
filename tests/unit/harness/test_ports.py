"""A port that a test has chosen stays free until its server starts."""

import socket
import subprocess
import sys

from tests.support import ports
from tests.support.markdown import ROOT


def test_two_processes_get_different_ports():
    program = "from tests.support.ports import free_port; print(*(free_port() for _ in range(50)))"
    children = [subprocess.Popen([sys.executable, "-c", program], cwd=ROOT, stdout=subprocess.PIPE) for _ in range(2)]
    assert len({port for child in children for port in child.communicate()[0].split()}) == 100


def test_free_port_skips_a_port_that_is_in_use(monkeypatch, tmp_path):
    taken, free = ports.free_port(), ports.free_port()
    monkeypatch.setattr(ports, "PORTS", [taken, free])
    monkeypatch.setattr(ports, "_TURN", tmp_path / "turn")
    with socket.create_server(("127.0.0.1", taken)):
        assert [ports.free_port(), ports.free_port()] == [free, free]
