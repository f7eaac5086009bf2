"""The import contract that forbids importing test files, checked against a synthetic import graph."""

import re

import pytest
from grimp import ImportGraph

from tests.support.repository import ROOT
from tools.contracts import NoTestImports


def broken_by(imported: str) -> list[str]:
    graph = ImportGraph()
    graph.add_import(importer="tests.unit.test_a", imported=imported)
    check = NoTestImports("files", {}, {}).check(graph, verbose=False)
    assert check.kept == (not check.metadata["imports"])
    return check.metadata["imports"]


@pytest.mark.parametrize("imported", ["tests.unit.test_b", "tests.unit.conftest", "tests.conftest"])
def test_importing_a_test_file_or_conftest_violates_the_import_rule(imported: str) -> None:
    assert broken_by(imported) == [f"tests.unit.test_a -> {imported}"]


@pytest.mark.parametrize("imported", ["tests.unit.helper", "relay.test_event"])
def test_importing_a_helper_module_does_not_violate_the_import_rule(imported: str) -> None:
    assert broken_by(imported) == []


def test_root_conftest_imports_only_from_tests_support() -> None:
    """The import contracts do not cover tests/conftest.py, because it is outside their root packages."""
    text = (ROOT / "tests/conftest.py").read_text()
    assert set(re.findall(r"^\s*(?:from|import) (tests\b(?:\.\w+)?)", text, re.MULTILINE)) == {"tests.support"}
