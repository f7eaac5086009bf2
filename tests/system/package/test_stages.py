"""The stages of `.ci/run` and `make nightly`, tried with small commands."""

import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support.pages import ROOT, text

PARTS = """
stage first 60 touch first
stage failing 60 sh -c 'exit 3'
stage last 60 make last
"""


def project(folder: Path, parts: str) -> Path:
    """Returns a folder with the real Makefile and stages, whose nightly run has these parts."""
    (folder / ".ci").mkdir()
    shutil.copy(ROOT / ".ci/stages", folder / ".ci")
    (folder / ".ci/nightly").write_text(f'source "$(dirname "$0")/stages"\n{parts}\nsummary\n')
    (folder / "Makefile").write_text(text("Makefile") + '\nlast:\n\techo "ONLY=$(ONLY)" > last\n')
    return folder


def nightly(folder: Path, *variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["make", "nightly", *variables], cwd=folder, capture_output=True, text=True, check=False)


def results(output: str) -> list[tuple[str, str]]:
    return re.findall(r"^([\w-]+) +\d+ +\d+  (.+)$", output, re.MULTILINE)


def test_a_failed_part_fails_the_run_and_stops_no_other(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, PARTS))
    assert results(done.stdout) == [("first", "passed"), ("failing", "failed with code 3"), ("last", "passed")]
    assert done.returncode != 0


def test_one_part_runs_alone_and_its_target_does_not_see_the_choice(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, PARTS), "ONLY=last")
    assert (done.returncode, results(done.stdout)) == (0, [("last", "passed")])
    assert (tmp_path / "last").read_text() == "ONLY=\n"
    assert not (tmp_path / "first").exists()


def test_an_unknown_name_is_refused_with_the_list_before_anything_runs(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, PARTS), "ONLY=first fail")
    assert 'nothing is named "fail"; choose from: first failing last\n' in done.stderr
    assert done.returncode != 0
    assert not (tmp_path / "first").exists()


def test_a_part_that_hangs_is_killed_and_the_next_one_runs(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, "stage hanging 1 sleep 600\nstage next 60 true"))
    assert results(done.stdout) == [("hanging", "killed at twice its budget"), ("next", "passed")]
    assert done.returncode != 0


def test_ctrl_c_ends_the_running_part_and_prints_the_table(tmp_path: Path) -> None:
    parts = "stage first 60 true\nstage long 600 sh -c 'echo begun; exec sleep 600'\nstage last 60 true"
    argv = ["bash", project(tmp_path, parts) / ".ci/nightly"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout is not None
        assert "begun\n" in run.stdout
        run.send_signal(signal.SIGINT)
        # The pipe ends only when the part, which has it too, has ended.
        output = run.stdout.read()
    assert (run.returncode, results(output)) == (130, [("first", "passed")])


@pytest.mark.parametrize("script", [".ci/run", ".ci/nightly"])
def test_a_stage_names_a_target_and_variables_that_the_target_reads(script: str) -> None:
    makefile = text("Makefile").replace("$(SHORT)", "$(QUICK)")
    recipes = dict(re.findall(r"^([a-z-]+):.*##.*\n((?:\t.*\n)*)", makefile, re.MULTILINE))
    code = re.sub(r"^ *#.*|^.*\becho .*", "", text(script), flags=re.MULTILINE)
    calls = re.findall(r"(?<!git )\bmake (?:-s )?([a-z][a-z-]*)(.*)", code)
    assert len(calls) > 20
    for target, rest in calls:
        assert target in recipes
        for variable in re.findall(r"\b(?!RELAY_)([A-Z]+)=", rest):
            assert f"$({variable})" in recipes[target], f"make {target} does not read {variable}"
