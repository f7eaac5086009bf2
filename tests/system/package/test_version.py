"""The documentation matches the current release version and schema version."""

import re

from relay import __version__
from relay.database.schema.migration import load_migrations
from tests.support.markdown import text


def test_changelog_begins_with_this_version_and_its_schema() -> None:
    newest = re.search(r"^## (\S+) \(\d{4}-\d\d-\d\d\)\n\nSchema (\d+)\.", text("CHANGELOG.md"), re.M)
    assert newest.groups() == (__version__, str(len(load_migrations()))), "a migration needs a new minor version"


def test_upgrade_page_promises_no_rolling_upgrade_from_before_the_previous_minor_release() -> None:
    promised = re.search(r"from the previous minor release, ([\d.]+),", text("docs/deploy/upgrading.md"))
    minor_releases = re.findall(r"^## (\d+\.\d+\.0) ", text("CHANGELOG.md"), re.M)
    assert promised[1] in minor_releases[:2]


def test_kubernetes_guide_uses_the_current_version() -> None:
    page = text("docs/deploy/kubernetes.md")
    assert set(re.findall(r"(?:VERSION=|outbox-relay:|targetRevision: )(\d[\d.]+)", page)) == {__version__}
