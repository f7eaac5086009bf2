"""The stages of `.ci/run`, `make nightly` and `make extended`, tried with small commands."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.bench.catalog import OF_THEIR_OWN, command
from tests.support.pages import ROOT, inline_code, table, text

PARTS = """
stage first 60 touch first
stage failing 60 sh -c 'exit 3'
stage last 60 make last
"""
LANES = "one() {{\n{}\n}}\ntwo() {{\n{}\n}}\nside_by_side one two"
SCRIPTS = (".ci/run", ".ci/nightly", ".ci/extended")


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


def test_a_part_that_the_machine_cannot_run_is_reported_as_skipped(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, "stage special 60 sh -c 'exit 77'"))
    assert (done.returncode, results(done.stdout)) == (0, [("special", "skipped")])
    assert "this machine cannot run: special\n" in done.stdout


def test_two_lanes_run_at_the_same_time_and_the_second_can_fail_the_run(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    lanes = LANES.format("stage reading 60 cat pipe", "stage writing 60 sh -c 'echo > pipe; echo wrote; exit 3'")
    done = nightly(project(tmp_path, lanes))
    assert sorted(results(done.stdout)) == [("reading", "passed"), ("writing", "failed with code 3")]
    assert "\nwrote\n" in done.stdout
    assert done.returncode != 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_the_second_lane_too_and_prints_its_output(tmp_path: Path, number: signal.Signals) -> None:
    os.mkfifo(tmp_path / "pipe")
    lanes = LANES.format("stage first 600 sleep 600", "stage second 600 sh -c 'exec sleep 600 > pipe'")
    argv = ["bash", project(tmp_path, lanes) / ".ci/nightly"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as run, (tmp_path / "pipe").open() as pipe:
        run.send_signal(number)
        assert pipe.read() == ""
        assert "--- second: " in run.communicate()[0]
    assert run.returncode == 130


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


def calls(script: str) -> list[tuple[str, str]]:
    """Returns the target of each stage that runs make, and the rest of its line."""
    return re.findall(r"^ *stage .*?\bmake (?:-s )?([a-z][a-z-]*)(.*)", text(script), re.MULTILINE)


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_stage_names_a_target_and_variables_that_the_target_reads(script: str) -> None:
    makefile = text("Makefile").replace("$(SHORT)", "$(QUICK)")
    recipes = dict(re.findall(r"^([a-z-]+):.*##.*\n((?:\t.*\n)*)", makefile, re.MULTILINE))
    assert len(calls(script)) > 5
    for target, rest in calls(script):
        assert target in recipes
        for variable in re.findall(r"\b(?!RELAY_)([A-Z]+)=", rest):
            assert f"$({variable})" in recipes[target], f"make {target} does not read {variable}"


def test_every_check_and_measurement_is_run_by_a_script() -> None:
    rare = text("Makefile").partition("\n### Checks of")[2].partition("### Releases")[0]
    targets = set(re.findall(r"^([a-z-]+):.*##", rare, re.MULTILINE)) | {"test", "test-rest", "test-long", "test-timed"}
    assert targets - {target for script in SCRIPTS for target, _ in calls(script)} == {"coverage"}
    lines = [rest for script in SCRIPTS for target, rest in calls(script) if target == "measure"]
    assert {name for rest in lines for name in re.findall(r"NAME=(\S+)", rest)} == set(OF_THEIR_OWN)


@pytest.mark.parametrize("script", SCRIPTS[1:])
def test_a_stage_gives_a_measurement_only_variables_that_it_takes(script: str) -> None:
    for rest in (rest for target, rest in calls(script) if target == "measure"):
        [name] = re.findall(r"NAME=(\S+)", rest)
        words = command(name, quick="QUICK=" in rest, json="JSON=" in rest, only="")
        assert ("--quick" in words) == ("QUICK=" in rest)


def test_the_contributors_page_says_when_to_run_each_nightly_part() -> None:
    named = {part for _, parts in table("CONTRIBUTING.md", "after a change of") for part in inline_code(parts)}
    assert named == set(re.findall(r"^ *stage ([\w-]+)", text(".ci/nightly"), re.MULTILINE))
