"""Stores on the tests' database with their own role, and replicas as processes where a test needs them."""

from pathlib import Path

import psycopg
import pytest

from tests.support.engine.fixtures import jobs, open_database, other, replica, store
from tests.support.installation import Installation

__all__ = ["jobs", "open_database", "other", "replica", "store"]


@pytest.fixture(scope="session")
def _roles(migrated: str) -> None:
    with psycopg.connect(migrated, autocommit=True) as connection:
        connection.execute("CREATE ROLE relay_order LOGIN IN ROLE outbox_relay")


@pytest.fixture
def role() -> str:
    """The role that the store's fixtures connect as, without `relay_`."""
    return "order"


@pytest.fixture
def installation_with_wrong_clock(tmp_path: Path, installation: Installation) -> Installation:
    """Replicas whose wall clock is a day ahead."""
    (tmp_path / "sitecustomize.py").write_text("import time\nright = time.time\ntime.time = lambda: right() + 86400\n")
    installation.environment["PYTHONPATH"] = f"{tmp_path}:{installation.environment['PYTHONPATH']}"
    return installation
