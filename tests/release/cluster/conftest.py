"""The options that name another cluster than a throw-away one."""

from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """A KUBECONFIG in the environment never counts, since it may be a cluster that somebody works with."""
    group = parser.getgroup("cluster")
    group.addoption("--kubeconfig", type=Path, help="use a temporary namespace in the current context of this file")
    group.addoption("--load", help="the command that loads an image file into the nodes, unless kind or k3d runs them")
