"""The documentation matches the current release version and schema version."""

import re

from relay import __version__
from relay.database.schema.migration import load_migrations
from tests.support.markdown import text


def test_changelog_begins_with_this_version_and_its_schema() -> None:
    newest = re.search(r"^## (\S+) \(\d{4}-\d\d-\d\d\)\n\nSchema (\d+)\.", text("CHANGELOG.md"), re.M)
    assert newest.groups() == (__version__, str(len(load_migrations()))), "a migration needs a new minor version"


def test_upgrade_docs_have_a_row_for_every_schema_version() -> None:
    page = text("docs/deploy/upgrading.md") + text("docs/deploy/older-releases.md")
    rows = re.findall(r"^\| (?:(\d+|up) to )?(\d+) \|", page, re.M)
    covered = [n for first, last in rows for n in range(1 if first == "up" else int(first or last), int(last) + 1)]
    assert sorted(covered) == list(range(1, len(load_migrations()) + 1))


def test_kubernetes_guide_uses_the_current_version() -> None:
    page = text("docs/deploy/kubernetes.md")
    assert set(re.findall(r"(?:VERSION=|outbox-relay:|targetRevision: )(\d[\d.]+)", page)) == {__version__}
