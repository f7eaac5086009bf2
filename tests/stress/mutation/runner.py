"""Applies a mutation to a copy of the repository, and runs the check that must catch it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.stress.mutation.mutations import Mutation
from tests.support.repository import ROOT

CAUGHT = "caught"
LAST_LINES = 40


def copy_repository(copy: Path) -> None:
    """Copies the tracked files from the working tree. The copy shares `.venv`, `.cache` and the Git objects."""
    for name in _git(ROOT, "ls-files", "-z").split("\0"):
        if name and os.path.lexists(ROOT / name):
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name, follow_symlinks=False)
    (ROOT / ".cache").mkdir(exist_ok=True)
    for shared in (".venv", ".cache"):
        (copy / shared).symlink_to(ROOT / shared)
    # The upgrade tests read earlier releases from the Git history.
    _git(copy, "init")
    objects = ROOT / _git(ROOT, "rev-parse", "--git-path", "objects").strip()
    (copy / ".git/objects/info/alternates").write_text(f"{objects}\n")


def _git(folder: Path, *arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=folder, capture_output=True, text=True, check=True).stdout


def run_check(fault: Mutation) -> tuple[int, str]:
    """Runs the mutation's check on a mutated copy of the repository. Returns the exit code and the output."""
    with Sandbox() as sandbox:
        copy, log = sandbox.path, sandbox.path / "check.log"
        copy_repository(copy)
        for each in fault.replace:
            (copy / each.file).write_text(each.applied(copy))
        # PYTHONPATH overrides the editable install. Tests start replicas from the `relay` package that they imported.
        path = os.pathsep.join(str(copy / folder) for folder in ("", "producers/python", "receivers/python"))
        check = sandbox.start([sys.executable, *fault.check], log=log, env={**os.environ, "PYTHONPATH": path})
        code = check.wait()
        sandbox.untrack(check)
        return code, log.read_text(errors="replace")


def run_mutation(fault: Mutation) -> str:
    """Returns CAUGHT if the check fails with the expected text, or else the reason. Prints the end of the output."""
    try:
        code, output = run_check(fault)
    except (FileNotFoundError, ValueError) as error:
        return f"NOT PLANTED: {error}"
    print(*output.splitlines()[-LAST_LINES:], sep="\n")
    if code == 0:
        return "NOT CAUGHT: the check passed"
    if fault.prints not in output:
        return f"NOT CAUGHT: the check failed without printing {fault.prints!r}"
    return CAUGHT
