"""Helpers that run a `relay` command given as a single string, and check its exit code."""

import json
from typing import Any

from tests.support.installation import Installation


async def run_text(installation: Installation, line: str, *more: str, code: int = 0) -> str:
    done = await installation.command(*line.split(), *more)
    assert done.code == code, done.error
    return done.output + done.error


async def run_json(installation: Installation, line: str, *more: str) -> Any:
    done = await installation.command(*line.split(), *more, "--json")
    assert done.code == 0, done.error
    return json.loads(done.output)
