"""Writes the generated files (`make generate`). With --check, lists outdated files instead (`make lint`).

The slow generators run only if they are named as arguments.
"""

import argparse
import importlib
import sys
from collections.abc import Callable
from pathlib import Path

from relay.cli import completion_stubs
from tests.support.chart import helm
from tests.support.repository import ROOT
from tools.generators import (
    catalog,
    changes_table,
    chart_golden,
    chart_readme,
    chart_schema,
    cli_reference,
    completion,
    reference,
)

# The chart is rendered last, because Helm checks the values against the chart's schema.
GENERATORS: dict[Path, Callable[[], str]] = {
    catalog.FUNCTIONS: catalog.render_functions,
    catalog.OBJECTS: catalog.render_objects,
    catalog.HISTORY: catalog.render_history,
    catalog.CATALOG: catalog.render_catalog,
    reference.PAGE: reference.reference,
    completion_stubs.FILE: completion.render_stubs,
    cli_reference.PAGE: cli_reference.render_cli_reference,
    changes_table.PAGE: changes_table.render_page,
    chart_schema.SCHEMA: chart_schema.schema,
    helm.CHART / "README.md": chart_readme.readme,
    chart_golden.FILE: chart_golden.render,
}
#: Modules in tools/generators that run only when requested by name, because they are slow or produce images that differ
#: from run to run. Each has a `main` function.
ON_REQUEST = ("surfaces", "screenshots", "recording")


def run_on_request(name: str) -> None:
    # The public interfaces include the producer and receiver modules, which are not installed.
    sys.path += [str(ROOT / "producers/python"), str(ROOT / "receivers/python")]
    importlib.import_module(f"tools.generators.{name}").main()


def write_usual(*, check: bool) -> int:
    """Writes or checks the files of GENERATORS, and returns the exit code."""
    code = 0
    for file, generate in GENERATORS.items():
        current = generate()
        if file.exists() and file.read_text(encoding="utf-8") == current:
            continue
        if check:
            print(f"{file.relative_to(ROOT)} is out of date; run `make generate`, and read the difference")
            code = 1
        else:
            file.write_text(current, encoding="utf-8")
            print(f"wrote {file.relative_to(ROOT)}")
    return code


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.generate", description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, and exit with 1 if a file would change")
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(ON_REQUEST))
    arguments = parser.parse_args()
    if not arguments.names:
        return write_usual(check=arguments.check)
    if arguments.check or not set(arguments.names) <= set(ON_REQUEST):
        parser.error(f"give either --check, or some of these names: {', '.join(ON_REQUEST)}")
    for name in arguments.names:
        run_on_request(name)
    return 0


if __name__ == "__main__":
    sys.exit(main())
