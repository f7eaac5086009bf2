"""Writes every generated file (`make generate`). With --check, it names those that are out of date (`make lint`)."""

import argparse
import sys
from collections.abc import Callable
from pathlib import Path

from relay.cli import outline
from tests.support.chart import helm
from tests.support.pages import ROOT
from tools.generators import catalog as snapshot
from tools.generators import changes_table as surfaces
from tools.generators import chart_golden as golden
from tools.generators import chart_readme as table
from tools.generators import chart_schema as settings
from tools.generators import manual, reference
from tools.generators.outline import outline as outlined

# The chart is rendered last, because Helm checks the values against the chart's schema.
GENERATORS: dict[Path, Callable[[], str]] = {
    snapshot.OBJECTS: snapshot.objects_of_migrations,
    snapshot.HISTORY: snapshot.history_of_migrations,
    snapshot.CATALOG: snapshot.of_migrations,
    reference.PAGE: reference.reference,
    outline.FILE: outlined,
    manual.PAGE: manual.manual,
    surfaces.PAGE: surfaces.written,
    settings.SCHEMA: settings.schema,
    helm.CHART / "README.md": table.readme,
    golden.FILE: golden.rendered,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.generate", description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing, and exit with 1 if a file would change")
    check = parser.parse_args().check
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


if __name__ == "__main__":
    sys.exit(main())
