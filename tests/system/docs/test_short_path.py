"""The short path: the README, the site and each page lead along it, and the check of the totals can fail."""

import os
import re
from itertools import pairwise
from pathlib import Path

import pytest

from tests import words
from tests.support.pages import text
from tests.words import SHORT_PATH


@pytest.mark.parametrize(("page", "following"), list(pairwise(SHORT_PATH)))
def test_a_page_ends_with_a_link_to_the_next(page: str, following: str) -> None:
    assert f"]({os.path.relpath(following, Path(page).parent)})" in text(page).splitlines()[-1]


def test_the_readme_lists_the_path() -> None:
    assert re.findall(r"^\d\. \[.*\]\((.*)\)$", text("README.md"), re.MULTILINE) == list(SHORT_PATH[1:])


def test_the_navigation_begins_with_the_path() -> None:
    navigation = text("docs/site/mkdocs.yml").partition("\nnav:\n")[2]
    assert tuple(re.findall(r"\S+\.md", navigation)[: len(SHORT_PATH)]) == SHORT_PATH


@pytest.mark.parametrize(
    ("page", "limit"), [("docs/concepts.md", 5_700), ("docs/operate/jobs.md", 86_000), ("SECURITY.md", 15_000)]
)
def test_one_word_above_a_limit_fails_the_check(
    page: str, limit: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in (page, "docs/reference/cli.md"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("word\n" * limit)
    assert words.main(tmp_path) == 0
    (tmp_path / page).write_text("word " * (limit + 1))
    assert words.main(tmp_path) == 1
    assert f"{page} ({limit + 1:,})" in capsys.readouterr().err
