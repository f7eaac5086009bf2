"""The GitHub workflows: pinned actions, publishing environments, and the URLs written into released packages."""

import re
import subprocess
import sys
import tomllib
import zipfile
from email import message_from_bytes
from pathlib import Path

import pytest
import yaml

from tests.support.build import Distributions, build, unpack
from tests.support.markdown import ROOT, prose, text
from tests.support.repository import WORKFLOWS

REPOSITORY = "https://git.example/team/relay"
REGISTRY = "images.example/team"
LINK = re.compile(r"\]\(([^)]+)\)")


@pytest.mark.parametrize("workflow", WORKFLOWS, ids=lambda path: path.name)
def test_workflow_pins_its_actions(workflow: Path) -> None:
    steps = [step for job in yaml.safe_load(workflow.read_text())["jobs"].values() for step in job["steps"]]
    for action in (step["uses"] for step in steps if "uses" in step):
        assert re.fullmatch(r"[\w-]+/[\w-]+@[0-9a-f]{40}", action)


def test_each_package_is_published_from_a_github_environment_of_the_same_name() -> None:
    job = yaml.safe_load(text(".github/workflows/release.yml"))["jobs"]["packages"]
    environments = {
        job["environment"].replace("${{ matrix.package }}", p) for p in job["strategy"]["matrix"]["package"]
    }
    projects = [ROOT / "pyproject.toml", *ROOT.glob("*/python/pyproject.toml")]
    assert environments == {tomllib.loads(each.read_text())["project"]["name"] for each in projects}


@pytest.fixture(scope="module")
def released(built: Distributions, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the sources, into which the release workflow's script has written the repository's address."""
    sources = unpack(built, tmp_path_factory.mktemp("released"))
    (sources / "PKG-INFO").unlink()  # a checkout has no PKG-INFO, and the build would take the README from it
    script = [sys.executable, ROOT / ".github/addresses.py", REPOSITORY, "v1", REGISTRY]
    subprocess.run(script, cwd=sources, check=True)
    return sources


@pytest.mark.parametrize("folder", [".", "producers/python", "receivers/python"])
@pytest.mark.long
def test_released_package_links_to_files_of_the_repository(released: Path, folder: str, tmp_path: Path) -> None:
    with zipfile.ZipFile(build(released / folder, tmp_path).wheel) as wheel:
        [name] = [name for name in wheel.namelist() if name.endswith("/METADATA")]
        metadata = message_from_bytes(wheel.read(name))
    urls = dict(each.split(", ") for each in metadata.get_all("Project-URL", []))
    assert urls["Source"] == REPOSITORY
    links = LINK.findall(prose(str(metadata.get_payload())))
    assert len(links) == len(LINK.findall(prose(text(f"{folder}/README.md")))) > 0
    for link in [*links, urls["Changelog"], urls["Documentation"]]:
        found = re.fullmatch(rf"{re.escape(REPOSITORY)}/(?:blob|raw)/v1/([^#]+)(#.*)?", link)
        assert found is not None, link
        assert (ROOT / found[1]).exists(), link


def test_released_chart_links_to_the_repository(released: Path) -> None:
    before = yaml.safe_load(text("charts/relay/Chart.yaml"))
    after = yaml.safe_load((released / "charts/relay/Chart.yaml").read_text())
    assert after == before | {"home": REPOSITORY, "sources": [REPOSITORY]}


def test_released_chart_pulls_the_image_that_the_release_pushes(released: Path) -> None:
    steps = yaml.safe_load(text(".github/workflows/release.yml"))["jobs"]["image"]["steps"]
    commands = "\n".join(step.get("run", "") for step in steps)
    assert 'addresses.py "$REPOSITORY_URL" "$VERSION" "$REGISTRY"' in commands
    [pushed] = re.findall(r'--tag "([^:]+):', commands)
    values = yaml.safe_load((released / "charts/relay/values.yaml").read_text())
    assert values["image"]["repository"] == pushed.replace("$REGISTRY", REGISTRY)
