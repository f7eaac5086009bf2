"""The reference page and the example configuration match the settings."""

from pathlib import Path

import pytest

from relay.config import load, warnings
from tests.support.repository import ROOT
from tools.generators.reference import PAGE, common_settings, reference

pytestmark = pytest.mark.slow


def test_the_reference_page_is_up_to_date() -> None:
    committed = PAGE.read_text(encoding="utf-8")
    assert committed == reference(), "docs/reference/configuration.md is out of date: run `make generate`"


def test_the_reference_does_not_depend_on_the_machine(tmp_path: Path) -> None:
    assert str(tmp_path.home()) not in reference()
    assert "the host name" in reference()


def test_the_example_configuration_is_valid(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("x\n")
    example = (ROOT / "examples/relay.yaml").read_text(encoding="utf-8")
    file = tmp_path / "relay.yaml"
    file.write_text(example.replace("/run/secrets/search-token", str(tmp_path / "token")))
    secret = "whsec_" + "QUJD" * 8
    settings = load(file, {"RELAY_DATABASE_DSN": "postgresql:///app", "BILLING_WEBHOOK_SECRET": secret})
    assert [each.name for each in settings.resolved_destinations()] == ["billing", "search"]
    assert warnings(settings) == []


def test_reference_starts_with_destinations_and_labels_common_settings() -> None:
    page = reference()
    assert page.split("\n## ")[1].startswith("`destinations.NAME`")
    assert page.count("**Common.**") == len(common_settings())
