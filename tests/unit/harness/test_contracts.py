"""The import contract against imports of test files, on a graph made for the test."""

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
def test_an_import_of_a_file_that_pytest_loads_breaks_the_contract(imported: str) -> None:
    assert broken_by(imported) == [f"tests.unit.test_a -> {imported}"]


@pytest.mark.parametrize("imported", ["tests.unit.helper", "relay.test_event"])
def test_an_import_of_a_plain_module_keeps_the_contract(imported: str) -> None:
    assert broken_by(imported) == []


def test_the_shared_fixtures_import_only_the_kit() -> None:
    """No contract sees this file, since it lies in none of the root packages."""
    text = (ROOT / "tests/conftest.py").read_text()
    assert set(re.findall(r"^\s*(?:from|import) (tests\b(?:\.\w+)?)", text, re.MULTILINE)) == {"tests.support"}
