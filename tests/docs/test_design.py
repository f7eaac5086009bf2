"""The pages of docs/design name files of the source; those files exist."""

import re
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, inline_code


@pytest.mark.parametrize("page", sorted(ROOT.glob("docs/design/*.md")), ids=lambda page: page.name)
def test_every_file_that_a_design_page_names_exists(page: Path) -> None:
    named = [code for code in inline_code(page.read_text()) if re.fullmatch(r"[\w/]+(\.py|\.sql|/)", code)]
    missing = [name for name in named if not ((ROOT / name).exists() or (ROOT / "relay" / name).exists())]
    assert missing == []
