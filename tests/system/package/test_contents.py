"""The contents of the wheel, the sdist and the requirements files."""

import re
import tarfile
import zipfile
from collections import defaultdict
from email import message_from_bytes
from email.message import Message
from pathlib import Path

import pytest

from relay import __version__
from relay.database.schema.migration import load_migrations
from relay.database.statements import FRAGMENTS, SQL
from tests.support.build import ROOT, Distributions, build, unpack
from tests.support.markdown import prose

MIGRATIONS = {f"{migration.name}.sql" for migration in load_migrations()}
STATEMENTS = [path.relative_to(ROOT) for path in ROOT.glob("relay/**/*.sql") if "testing" not in path.parts[-3:]]


def in_wheel(built: Distributions) -> set[str]:
    with zipfile.ZipFile(built.wheel) as wheel:
        return set(wheel.namelist())


def in_sdist(built: Distributions) -> set[str]:
    with tarfile.open(built.sdist) as sdist:
        return {member.name.partition("/")[2] for member in sdist if member.isfile()}


def metadata(built: Distributions) -> Message:
    with zipfile.ZipFile(built.wheel) as wheel:
        return message_from_bytes(wheel.read(f"outbox_relay-{__version__}.dist-info/METADATA"))


def test_wheel_contains_every_migration(built: Distributions) -> None:
    assert {f"relay/_schema/migrations/{name}" for name in MIGRATIONS} <= in_wheel(built)


def test_wheel_contains_every_sql_statement(built: Distributions) -> None:
    assert set(map(str, STATEMENTS)) <= in_wheel(built)


def test_no_two_sql_statements_have_the_same_name() -> None:
    assert sorted(path.stem for path in STATEMENTS) == sorted([*SQL, *FRAGMENTS])


def test_wheel_contains_the_license_and_py_typed(built: Distributions) -> None:
    assert {"relay/py.typed", f"outbox_relay-{__version__}.dist-info/licenses/LICENSE"} <= in_wheel(built)


def test_wheel_contains_only_the_package(built: Distributions) -> None:
    tops = {name.partition("/")[0] for name in in_wheel(built)}
    assert tops == {"relay", f"outbox_relay-{__version__}.dist-info"}


def test_sdist_contains_the_files_needed_to_build_and_test(built: Distributions) -> None:
    wanted = {"LICENSE", "README.md", "pyproject.toml", "Makefile", "requirements/runtime.txt", "requirements/demo.txt",
              "requirements/dev.txt", "relay/py.typed", "tests/conftest.py"}  # fmt: skip
    assert wanted | {f"schema/migrations/{name}" for name in MIGRATIONS} <= in_sdist(built)


@pytest.mark.long
def test_sdist_builds_the_same_wheel(built: Distributions, tmp_path: Path) -> None:
    again = build(unpack(built, tmp_path), tmp_path / "dist")
    assert again.wheel.read_bytes() == built.wheel.read_bytes()


def test_package_description_has_no_relative_links(built: Distributions) -> None:
    page = prose(metadata(built).get_payload(decode=True).decode())
    links = re.findall(r"\]\(([^)]+)\)", page)
    # This build reduces relative links to their labels. test_repository.py checks a release build, which keeps the
    # links.
    labels = re.findall(r"(?<!!)\[([^\[\]]+)\]\(", prose((ROOT / "README.md").read_text()))
    assert [label for label in labels if label not in page] == []
    assert [link for link in links if not link.startswith("https://")] == []


def test_version_is_defined_once(built: Distributions) -> None:
    assert metadata(built)["Version"] == __version__
    sources = [ROOT / "pyproject.toml", *(ROOT / "relay").rglob("*.py")]
    quoted = re.compile(rf"""["']{re.escape(__version__)}["']""")
    assert [path.relative_to(ROOT).as_posix() for path in sources if quoted.search(path.read_text())] == [
        "relay/__init__.py"
    ]


@pytest.mark.parametrize("name", [path.name for path in ROOT.glob("requirements/*.txt")])
def test_requirements_are_pinned_by_hash_and_contain_no_urls_or_options(name: str) -> None:
    text = (ROOT / "requirements" / name).read_text()
    assert "://" not in text
    assert not re.search(r"^ *-", re.sub(r"--hash=sha256:[0-9a-f]{64}", "", text), re.MULTILINE)
    logical = [line for line in text.replace("\\\n", "").splitlines() if line and not line.startswith("#")]
    assert logical
    assert [line for line in logical if "==" not in line or "--hash=sha256:" not in line] == []


def test_requirements_files_pin_the_same_versions() -> None:
    versions = defaultdict(set)
    for path in ROOT.glob("requirements/*.txt"):
        pins = re.findall(r"^(\S+)==(\S+)", path.read_text(), re.MULTILINE)
        for name in {name for name, _ in pins}:
            versions[name].add(frozenset(version for each, version in pins if each == name))
    assert {name: found for name, found in versions.items() if len(found) > 1} == {}


def test_otlp_http_exporter_is_a_core_dependency(built: Distributions) -> None:
    [exporter] = [each for each in metadata(built).get_all("Requires-Dist", []) if "otlp-proto-http" in each]
    assert "extra" not in exporter


def test_requirements_pin_every_dependency_of_the_wheel(built: Distributions) -> None:
    def name(requirement: str) -> str:
        return re.split(r"[^\w.-]", requirement, maxsplit=1)[0].lower().replace("_", "-").replace(".", "-")

    wanted = {name(each) for each in metadata(built).get_all("Requires-Dist", []) if "extra ==" not in each}
    pinned = {name(line) for line in (ROOT / "requirements/runtime.txt").read_text().splitlines() if "==" in line}
    assert wanted <= pinned
