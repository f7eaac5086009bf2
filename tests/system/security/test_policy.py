"""Each attempt that SECURITY.md says is prevented has a test, which threats.toml names."""

import re
import tomllib
from pathlib import Path

import pytest

from tests.support.pages import ROOT, text

THREATS: dict[str, dict[str, list[str]]] = tomllib.loads(Path(__file__).with_name("threats.toml").read_text())
SECTIONS = dict(re.findall(r"^### ([^\n]+)\n(.*?)(?=^#|\Z)", text("SECURITY.md"), re.MULTILINE | re.DOTALL))


def test_every_test_of_a_threat_exists() -> None:
    named = [name for attempts in THREATS.values() for tests in attempts.values() for name in tests]
    defined = {
        name
        for file in (ROOT / "tests").rglob("*.py")
        for name in re.findall(r"^(?:async )?def (test_\w+)\(", file.read_text(), re.MULTILINE)
    }
    assert [name for name in named if name not in defined] == []


@pytest.mark.parametrize("heading", SECTIONS)
def test_every_threat_of_the_policy_has_a_test(heading: str) -> None:
    # The items of lists, and the rows of tables without their heads.
    attempts = re.findall(r"^[|-] (.+)\n(?!\|---)", SECTIONS[heading], re.MULTILINE)
    tested = tuple(attempt for attempt, tests in THREATS[heading].items() if tests)
    assert attempts
    assert [attempt for attempt in attempts if not attempt.startswith(tested)] == []


@pytest.mark.parametrize("heading", THREATS)
def test_every_tested_threat_is_in_the_policy(heading: str) -> None:
    assert [attempt for attempt in THREATS[heading] if attempt not in SECTIONS[heading]] == []
