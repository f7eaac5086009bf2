"""The image of an earlier release accepts the configuration and arguments from today's chart, whatever its tag."""

import subprocess
from pathlib import Path

import pytest

from tests.release.chart.configuration import SECRET_VALUES, build_pod_environment
from tests.release.chart.pod import pod_specs
from tests.release.chart.values import TOKEN, WITH_PORTAL
from tests.support.chart.helm import Helm4
from tests.support.chart.matrix import DATABASE
from tests.support.releases import install_release

# The timeout is long because an earlier release is installed on first use.
pytestmark = pytest.mark.timeout(600)


def python_of(commit: str, environment: dict[str, str], *arguments: str) -> str:
    """Runs the Python interpreter of an earlier release, and returns its output."""
    release = install_release(commit)
    argv = [release / ".venv/bin/python", *arguments]
    done = subprocess.run(argv, cwd=release, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.parametrize(
    ("commit", "values"), [("c051702", DATABASE), ("28c35d39", WITH_PORTAL)], ids=["the first", "1.2 with sleep"]
)
def test_earlier_image_accepts_the_variables_settings_and_options_of_every_pod(
    tmp_path: Path, commit: str, values
) -> None:
    rendered = Helm4().render(values | {"image": {"tag": commit}})
    for owner, spec in pod_specs(rendered).items():
        environment = build_pod_environment(rendered, owner, tmp_path, SECRET_VALUES | {"relay-wake": TOKEN})
        python_of(commit, environment, "-c", "from relay.config import load; load()")
        [container] = spec["containers"]
        if "command" not in container:
            python_of(commit, environment, "-m", "relay", *container["args"], "--help")


def test_earlier_image_with_a_version_tag_still_gets_the_wake_url(tmp_path: Path) -> None:
    rendered = Helm4().render(WITH_PORTAL | {"image": {"tag": "1.4"}})
    environment = build_pod_environment(rendered, "Deployment relay", tmp_path, SECRET_VALUES | {"relay-wake": TOKEN})
    address = python_of("a4dd9a32", environment, "-c", "from relay.config import load; print(load().web.wake_url)")
    assert address.startswith("http://relay.")
