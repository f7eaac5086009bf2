"""Installs and runs django-oscar and Meilisearch."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cache import CACHE, ensure_cached
from tests.support.meilisearch import Meilisearch
from tests.support.pip_install import install
from tests.support.program import environment_with
from tests.support.repository import ROOT

HERE = Path(__file__).parent
REQUIREMENTS = HERE / "requirements.txt"


@pytest.fixture(scope="session")
def shop_python():
    def create(folder):
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
        install(folder / "bin/python", "--compile", "--requirement", REQUIREMENTS)

    return ensure_cached(CACHE / "oscar", create, version=sys.version + REQUIREMENTS.read_text()) / "bin/python"


@pytest.fixture
def shop(shop_python, new_database):
    """A function that runs a shop.py command with this working tree's Django app, and returns the JSON result."""
    environment = environment_with(PYTHONPATH=str(ROOT / "producers/python"))

    async def run(*arguments):
        command = [shop_python, HERE / "shop.py", new_database, *map(str, arguments)]
        return json.loads(await asyncio.to_thread(subprocess.check_output, command, env=environment))

    return run


@pytest.fixture
async def meilisearch(sandbox, tmp_path):
    async with Meilisearch(sandbox, tmp_path) as server:
        yield server
