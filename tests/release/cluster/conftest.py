"""Command-line options that select an existing cluster instead of a temporary cluster."""

from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    """The KUBECONFIG variable is deliberately ignored, because it may point to a cluster that is in real use."""
    group = parser.getgroup("cluster")
    group.addoption("--kubeconfig", type=Path, help="use a temporary namespace in the current context of this file")
    group.addoption("--load", help="the command that loads an image file into the nodes, unless kind or k3d runs them")
