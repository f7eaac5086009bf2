""".gitattributes marks the generated files, so that a review can skip them."""

from tests.support.repository import ROOT
from tools.generate import GENERATORS

PARTLY_GENERATED = {"charts/relay/README.md", "charts/relay/values.schema.json", "docs/operate/dashboard.md"}


def test_every_completely_generated_file_is_marked() -> None:
    lines = (ROOT / ".gitattributes").read_text().splitlines()
    patterns = [line.split()[0].removeprefix("/") for line in lines if line.endswith(" linguist-generated")]
    marked = {file for pattern in patterns for file in ROOT.glob(pattern)}
    assert {str(file.relative_to(ROOT)) for file in GENERATORS.keys() - marked} == PARTLY_GENERATED
