"""A custom import-linter contract, needed because import-linter's patterns cannot match part of a module name."""

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, output


class NoTestImports(Contract):
    """Forbids importing a `test_*.py` or `conftest.py` file, which would load a second copy of it under pytest."""

    def check(self, graph: ImportGraph, verbose: bool) -> ContractCheck:  # noqa: ARG002, FBT001 - inherited API
        imports = sorted(
            f"{importer} -> {module}"
            for module in graph.modules
            if module.rpartition(".")[2].startswith(("test_", "conftest")) and module.startswith("tests.")
            for importer in graph.find_modules_that_directly_import(module)
        )
        return ContractCheck(kept=not imports, metadata={"imports": imports})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for each in check.metadata["imports"]:
            output.print_error(each, bold=False)
        output.print_error("Move what they share to a module beside them, or to tests/support if two tiers need it.")
