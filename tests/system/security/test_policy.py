"""Every test that threats.toml lists for a protection in docs/reference/threat-model.md exists."""

import re
import tomllib
from pathlib import Path

from tests.support.markdown import ROOT

THREATS: dict[str, dict[str, list[str]]] = tomllib.loads(Path(__file__).with_name("threats.toml").read_text())


def test_every_test_listed_in_threats_toml_exists() -> None:
    named = [name for attempts in THREATS.values() for tests in attempts.values() for name in tests]
    defined = {
        name
        for file in (ROOT / "tests").rglob("*.py")
        for name in re.findall(r"^(?:async )?def (test_\w+)\(", file.read_text(), re.MULTILINE)
    }
    assert [name for name in named if name not in defined] == []
