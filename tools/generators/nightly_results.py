"""Generates the table of nightly results in docs/design/evidence.md from the files that .ci/record writes."""

import fcntl
import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/design/evidence.md"
SCRIPT = ROOT / ".ci/nightly"
RECORDS = ROOT / ".ci/results"
_TABLE = re.compile(r"(<!-- table: nightly -->\n)(?:\|.*\n)*")
_HEADER = "| Group | Stage | Commit | Length | Result |\n|---|---|---|---|---|\n"


def grouped_stages() -> list[tuple[str, str]]:
    """Returns (group, stage) pairs. Exits if a stage would be missing from the table or listed twice."""
    script = SCRIPT.read_text(encoding="utf-8")
    groups = re.findall(r"^group (\S+) (.+)$", script, re.MULTILINE)
    pairs = [(group, stage) for group, members in groups for stage in members.split()]
    grouped, defined = [stage for _, stage in pairs], re.findall(r"^ *stage (\S+)", script, re.MULTILINE)
    if wrong := sorted({name for name in grouped + defined if not grouped.count(name) == defined.count(name) == 1}):
        raise SystemExit(f".ci/nightly needs exactly one `stage` line and one `group` entry for: {' '.join(wrong)}")
    return pairs


def _rows() -> Iterator[str]:
    for group, stage in grouped_stages():
        record = RECORDS / stage
        commit, length, result = record.read_text(encoding="utf-8").split() if record.exists() else ("", "", "not run")
        yield f"| `{group}` | `{stage}` | {commit} | {length} | {result} |\n"


def render_page() -> str:
    """Returns the page with the current table."""
    page, found = _TABLE.subn(lambda mark: mark[1] + _HEADER + "".join(_rows()), PAGE.read_text(encoding="utf-8"))
    assert found == 1
    return page


def main() -> None:
    """Updates the page. The lock prevents a concurrent run from overwriting it with an older table."""
    with Path(__file__).open("rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # Tests in other stages may be reading the page, so replace it atomically.
        draft = PAGE.with_suffix(".tmp")
        draft.write_text(render_page(), encoding="utf-8")
        draft.replace(PAGE)


if __name__ == "__main__":
    main()
