"""The check of the manual's length in tools/words.py can fail."""

from pathlib import Path

import pytest

from tools import words


@pytest.mark.parametrize(
    ("page", "limit"), [("docs/concepts.md", 5_700), ("docs/operate/jobs.md", 87_500), ("SECURITY.md", 15_500)]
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
