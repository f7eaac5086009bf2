"""The stage runner behind `.ci/run` and `make nightly`, tested with small dummy commands."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.markdown import ROOT, text

pytestmark = pytest.mark.linux

PARTS = """
stage first 60 touch first
stage failing 60 sh -c 'exit 3'
stage last 60 make last
"""
LANES = "one() {{\n{}\n}}\ntwo() {{\n{}\n}}\nside_by_side one two"
PRINT_STAGE = """
stage() { [[ $chosen != *" $1 "* ]] || echo "planned $1 $( ((${labelled:-0})) && echo shared || echo alone)"; }
"""
HANGING = """
import ctypes, os
def wait_for_ever():
    os.setsid()
    ctypes.CDLL(None).prctl(0x59616D61, ctypes.c_long(-1))  # PR_SET_PTRACER_ANY: not only root may read the stack
    print("waiting", flush=True)
    os.read(0, 1)
os.wait() if os.fork() else wait_for_ever()
"""


def project(folder: Path, parts: str) -> Path:
    """Sets up `folder` with the real Makefile and stage runner, and a nightly script with the stages in `parts`."""
    (folder / ".ci").mkdir()
    for script in ("stages", "watch"):
        shutil.copy(ROOT / ".ci" / script, folder / ".ci")
    (folder / ".venv").symlink_to(sys.prefix)
    (folder / ".ci/nightly").write_text(f'source "$(dirname "$0")/stages"\n{parts}\nsummary\n')
    (folder / "Makefile").write_text(text("Makefile") + '\nlast:\n\techo "ONLY=$(ONLY)" > last\n')
    return folder


def nightly(folder: Path, *variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["make", "nightly", *variables], cwd=folder, capture_output=True, text=True, check=False)


def run_ci(folder: Path, targets: str, *stages: str) -> subprocess.CompletedProcess[str]:
    """Runs stages of the real `.ci/run` with a Makefile that contains `targets`."""
    shutil.copy(ROOT / ".ci/run", project(folder, "") / ".ci")
    (folder / ".ci/with").write_text("#!/bin/sh\n")
    (folder / ".ci/with").chmod(0o755)
    (folder / "Makefile").write_text(f"venv:\n{targets}")
    return subprocess.run([folder / ".ci/run", *stages], capture_output=True, text=True, check=False)


def results(output: str) -> list[tuple[str, str]]:
    return re.findall(r"^([\w-]+) +\d+ +\d+  (.+)$", output, re.MULTILINE)


def test_failed_stage_fails_the_run_but_later_stages_still_run(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, PARTS))
    assert results(done.stdout) == [("first", "passed"), ("failing", "failed with code 3"), ("last", "passed")]
    assert done.returncode != 0


def test_make_variable_named_only_selects_one_stage_and_is_not_passed_to_nested_make(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, PARTS), "ONLY=last")
    assert (done.returncode, results(done.stdout)) == (0, [("last", "passed")])
    assert (tmp_path / "last").read_text() == "ONLY=\n"
    assert not (tmp_path / "first").exists()


def test_unknown_stage_name_is_rejected_before_any_stage_runs(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, PARTS), "ONLY=first fail")
    assert 'nothing is named "fail"; choose from: first failing last\n' in done.stderr
    assert done.returncode != 0
    assert not (tmp_path / "first").exists()


def test_hanging_stage_is_killed_and_the_next_stage_runs(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, "HANG_S=0\nstage hanging 1 sleep 600\nstage next 60 true"))
    assert results(done.stdout) == [("hanging", "hung"), ("next", "passed")]
    assert re.search(r"^process \d+: .*sleep 600", done.stdout, re.MULTILINE)
    assert done.returncode != 0


@pytest.mark.long
def test_hang_watchdog_kills_a_descendant_in_another_session_and_prints_its_stack(tmp_path: Path) -> None:
    with subprocess.Popen([sys.executable, "-c", HANGING], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout.readline() == b"waiting\n"
        argv = [project(tmp_path, "") / ".ci/watch", str(parent.pid), os.devnull, "0"]
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        assert (done.returncode, parent.wait()) == (1, -signal.SIGTERM)
        assert parent.stdout.read() == b""  # EOF shows that the descendant, which shares the pipe, has exited
    assert "wait_for_ever (<string>" in done.stdout


def test_stage_over_its_time_budget_is_reported_but_passes(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, "stage slow 1 sleep 3"))
    assert (done.returncode, results(done.stdout)) == (0, [("slow", "passed")])
    assert "over budget: slow\n" in done.stdout


def test_stage_that_keeps_printing_is_not_treated_as_hanging(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, "HANG_S=3\nstage slow 1 bash -c 'for _ in {1..25}; do echo; sleep 0.2; done'"))
    assert (done.returncode, results(done.stdout)) == (0, [("slow", "passed")])


def test_failure_of_a_parallel_stage_is_printed_while_the_other_stage_still_runs(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    lanes = LANES.format("stage reading 60 cat pipe", "stage failing 60 sh -c 'echo the cause; exit 3'")
    with subprocess.Popen(["bash", project(tmp_path, lanes) / ".ci/nightly"], stdout=subprocess.PIPE, text=True) as run:
        try:
            assert "failing| the cause\n" in run.stdout
            assert "!!! stage failing FAILED with code 3 !!!\n" in run.stdout
        finally:
            (tmp_path / "pipe").write_text("")
        assert ("reading", "passed") in results(run.stdout.read())


def test_stage_with_exit_code_77_is_reported_as_skipped(tmp_path: Path) -> None:
    done = nightly(project(tmp_path, "stage special 60 sh -c 'exit 77'"))
    assert (done.returncode, results(done.stdout)) == (0, [("special", "skipped")])
    assert "this machine cannot run: special\n" in done.stdout


def test_stages_can_be_selected_by_group_or_name(tmp_path: Path) -> None:
    stages = "group both a b\n" + "".join(f"stage {name} 60 true\n" for name in "abcd")
    done = nightly(project(tmp_path, stages), "ONLY=both d")
    assert [name for name, _ in results(done.stdout)] == ["a", "b", "d"]


def test_every_nightly_stage_belongs_to_exactly_one_group() -> None:
    script = text(".ci/nightly")
    grouped = " ".join(re.findall(r"^group \S+ (.+)$", script, re.MULTILINE)).split()
    defined = re.findall(r"^ *stage (\S+)", script, re.MULTILINE)
    assert defined
    assert sorted(grouped) == sorted(set(defined)) == sorted(defined)


def planned_stages(folder: Path, target: str) -> dict[str, str]:
    """Runs a target with the real `.ci/nightly`, but no command. Returns whether each stage is `alone` or `shared`."""
    project(folder, "")
    shutil.copy(ROOT / ".ci/nightly", folder / ".ci")
    (folder / ".ci/stages").write_text(text(".ci/stages") + PRINT_STAGE)
    output = subprocess.check_output(["make", target], cwd=folder, text=True)
    return dict(re.findall(r"^planned (\S+) (\w+)$", output, re.MULTILINE))


def test_release_check_runs_its_stages_and_those_that_assert_on_timing_run_alone(tmp_path: Path) -> None:
    alone = ["packages", "install", "chaos", "faults", "failover", "rollout"]
    shared = [
        "upgrades",
        "interleavings",
        "functional",
        "matrix",
        "pooled",
        "crashes",
        "model-check",
        "cluster",
        "chart",
    ]
    assert planned_stages(tmp_path, "release-check") == dict.fromkeys(alone, "alone") | dict.fromkeys(shared, "shared")


def test_nightly_runs_every_stage_that_has_a_short_form(tmp_path: Path) -> None:
    defined = set(re.findall(r"^ *stage (\S+)", text(".ci/nightly"), re.MULTILINE))
    assert defined - planned_stages(tmp_path, "nightly").keys() == {"incident", "benchmarks"}


@pytest.mark.parametrize("script", [".ci/nightly", "tools/pooled.sh"])
def test_nightly_scripts_name_only_existing_test_paths(script: str) -> None:
    patterns = re.findall(r"\btests/[\w/.{},]+", text(script))
    paths = subprocess.check_output(["bash", "-c", " ".join(["echo", *patterns])], text=True).split()
    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []


@pytest.mark.parametrize(
    ("command", "result"),
    [
        ("echo == 1 skipped, 2 deselected in 61.20s ==", "skipped"),
        ("echo 1 skipped in 0.20s; exit 5", "skipped"),
        ("echo 2 passed in 0.20s; echo 1 skipped in 0.20s", "passed"),
        ("echo 1 failed, 1 skipped in 0.20s; exit 1", "failed with code 1"),
    ],
)
def test_stage_is_reported_as_skipped_only_if_all_its_tests_were_skipped(
    tmp_path: Path, command: str, result: str
) -> None:
    assert results(nightly(project(tmp_path, f"stage a 60 sh -c '{command}'")).stdout) == [("a", result)]


def test_parallel_stages_run_concurrently_and_a_background_failure_fails_the_run(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    lanes = LANES.format("stage reading 60 cat pipe", "stage writing 60 sh -c 'echo > pipe; echo wrote; exit 3'")
    done = nightly(project(tmp_path, lanes))
    assert sorted(results(done.stdout)) == [("reading", "passed"), ("writing", "failed with code 3")]
    assert "\nwriting| wrote\n" in done.stdout
    assert done.returncode != 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_also_stops_the_background_stage_and_prints_its_output(tmp_path: Path, number: signal.Signals) -> None:
    os.mkfifo(tmp_path / "pipe")
    lanes = LANES.format("stage first 600 sleep 600", "stage second 600 sh -c 'exec sleep 600 > pipe'")
    argv = ["bash", project(tmp_path, lanes) / ".ci/nightly"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as run, (tmp_path / "pipe").open() as pipe:
        run.send_signal(number)
        assert pipe.read() == ""
        assert "--- second: " in run.communicate()[0]
    assert run.returncode == 130


def test_ctrl_c_stops_the_running_stage_and_prints_the_summary(tmp_path: Path) -> None:
    parts = "stage first 60 true\nstage long 600 sh -c 'echo begun; exec sleep 600'\nstage last 60 true"
    argv = ["bash", project(tmp_path, parts) / ".ci/nightly"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout is not None
        assert "begun\n" in run.stdout
        run.send_signal(signal.SIGINT)
        # The running stage shares the pipe, so this read returns only after the stage has exited.
        output = run.stdout.read()
    assert (run.returncode, results(output)) == (130, [("first", "passed"), ("long", "interrupted")])


@pytest.mark.parametrize(
    ("lint", "last_line"),
    [("true", r"=== 5 passed in 1s ==="), ("false", r"=== 1 failed \(stages: lint\) in \d+s ===")],
)
def test_ci_run_ends_with_the_pytest_summary_unless_a_stage_failed(tmp_path: Path, lint: str, last_line: str) -> None:
    done = run_ci(tmp_path, f"lint:\n\t{lint}\ntest:\n\t@echo '=== 5 passed in 1s ==='\n", "lint", "test")
    assert re.fullmatch(last_line, done.stdout.splitlines()[-1])
    assert (done.returncode == 0) == (lint == "true")


def test_ci_run_lists_the_30_slowest_tests_of_all_stages(tmp_path: Path) -> None:
    lines = [f"{seconds}.50s call     test_{seconds}" for seconds in range(40, 0, -1)]
    (tmp_path / "test.txt").write_text("\n".join(lines[::2]))
    (tmp_path / "test-system.txt").write_text("\n".join(lines[1::2]))
    targets = "test test-system:\n\techo $$PYTEST_ADDOPTS | grep -q ^--durations=30 && cat $@.txt\n"
    done = run_ci(tmp_path, targets, "test", "test-system")
    assert "\n".join(["the 30 slowest tests:", *lines[:30], "", "stage"]) in done.stdout
