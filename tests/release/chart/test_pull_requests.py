"""The documented GitHub Actions steps pass a correct configuration, and fail a template that needs an unsent column."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from relay.config import load
from relay.operator.check.offline import check_offline
from tests.release.chart.pod import get_manifest
from tests.support.chart.helm import Helm4
from tests.support.conda import install_from_conda
from tests.support.markdown import snippet
from tests.support.repository import ROOT

PAGE = "docs/deploy/pull-requests.md"
CAPTURES = {"order": {"table": "orders", "columns": ["id"]}}
COLUMNS = pytest.mark.parametrize(("column", "code"), [("id", 0), ("total", 1)])


def values(column):
    documented = yaml.safe_load(snippet("docs/deploy/kubernetes.md", "values install"))
    documented["destinations"]["billing"]["requests"] = {"order.*": {"body": [f"{{$.row.{column}}}"]}}
    return documented | {"config": {"captures": CAPTURES, "web": {"admin_token": {"env": "TOKEN"}}}}


def run_step(step, folder, *programs):
    """Runs a step as GitHub does: only `shell: bash` turns on pipefail."""
    shell = ["bash", "-e", *(["-o", "pipefail"] if step.get("shell") == "bash" else []), "-c", step["run"]]
    path = os.pathsep.join(map(str, [Path(sys.executable).parent, *programs, os.environ["PATH"]]))
    return subprocess.run(
        shell, cwd=folder, env=os.environ | {"PATH": path}, capture_output=True, text=True, check=False
    )


@COLUMNS
def test_workflow_checks_the_configuration_file(tmp_path, column, code):
    billing = values(column)["destinations"]["billing"] | {"secrets": [{"env": "BILLING_SECRET"}]}
    (tmp_path / "relay.yaml").write_text(yaml.safe_dump({"captures": CAPTURES, "destinations": {"billing": billing}}))
    done = run_step(yaml.safe_load(snippet(PAGE, "workflow"))["jobs"]["check"]["steps"][-1], tmp_path)
    assert (done.returncode, "become dead letters" in done.stdout) == (code, bool(code)), done


@COLUMNS
def test_rendered_configuration_can_be_checked_offline(tmp_path, column, code):
    file = tmp_path / "rendered.yaml"
    file.write_text(get_manifest(Helm4().render(values(column)), "ConfigMap", "relay")["data"]["relay.yaml"])
    levels = [each.level for each in check_offline(load(file, {}, offline=True)) if each.level != "ok"]
    assert levels == ["fault"] * code


@pytest.mark.long
@pytest.mark.parametrize(
    ("content", "expected"),
    [(values("id"), ""), (values("total"), "dead letters"), ({"destinatons": {}}, "destinatons")],
)
def test_helm_step_checks_the_values_file(tmp_path, content, expected):
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(content))
    (tmp_path / "outbox-relay").symlink_to(ROOT)
    [step] = yaml.safe_load(snippet(PAGE, "helm-step"))
    done = run_step(step, tmp_path, install_from_conda("kubernetes-helm==3.19.0", "go-yq"))
    assert done.returncode == bool(expected), done
    assert expected in done.stdout + done.stderr
