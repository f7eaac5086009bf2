"""Programs that a bare machine lacks. The bare machine is a Debian 12 with only `python3-venv` and `make`.

A test asks for one with `@pytest.mark.needs("nginx")`, and then finds it on PATH. The marker also takes the test out of
`make test`. Without it, `guard/program_guard.py` refuses the program, also where it is installed. If a fixture
of the module starts the program, mark the whole module.
"""

import contextlib
import os
import shutil
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NoReturn

import pytest

from tests.support.guard import program_guard

#: The bare machine's programs that tests use. tools/bare.sh fails if it lacks one.
BASE_PROGRAMS = (
    *("bash", "env", "make", "sh", "timeout", "xargs"),
    *("awk", "cat", "cut", "echo", "grep", "head", "sed", "sort", "tail", "tee", "tr", "wc"),
    *("basename", "chmod", "cp", "dirname", "gzip", "ls", "mkdir", "mktemp", "mv", "rm", "stat", "tar", "touch"),
    *("base64", "date", "false", "id", "locale", "nproc", "openssl", "sleep", "true", "uname"),
)
#: Debian's package, where its name is not the program's.
PACKAGES = {
    "nginx": "nginx-light",
    "node": "nodejs",
    "pgpool": "pgpool2",
    "promtool": "prometheus",
    "systemd-analyze": "systemd",
}
#: Packages whose programs lie in a folder of their own.
FOLDERS = {"postgresql-15": Path("/usr/lib/postgresql/15/bin")}

# Debian keeps servers in /usr/sbin, which only root has on PATH.
_PATH = os.pathsep.join([*os.get_exec_path(), "/usr/sbin"])


def find(name: str) -> Path | None:
    """Returns the place of a program, or of one of FOLDERS, if this machine has it."""
    place = FOLDERS.get(name) or shutil.which(name, path=_PATH)  # noqa: TID251 - the one look-up
    return Path(place) if place and Path(place).exists() else None


def require(name: str) -> str:
    """Returns what `find` does. Raises FileNotFoundError if the machine lacks the program."""
    if not (place := find(name)):
        raise FileNotFoundError(f"{name} is not installed (Debian: apt-get install {PACKAGES.get(name, name)})")
    return str(place)


def skip_or_fail(reason: str) -> NoReturn:
    """Skips the test. Under CI, where nobody reads a skip, it fails."""
    if os.environ.get("CI"):
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


def link_base_programs(folder: Path) -> None:
    """Makes an empty folder the guard's."""
    folder.chmod(0o755)  # root starts servers as `nobody`
    (folder / "python3").symlink_to(Path(sys.executable).resolve())
    _link(folder, BASE_PROGRAMS)


@contextlib.contextmanager
def allow_only(folder: Path, needed: Iterable[str]) -> Iterator[None]:
    """Turns the guard on, with the bare machine's programs and the needed ones."""
    links = _link(folder, set(needed) - set(BASE_PROGRAMS))
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv(program_guard.VARIABLE, str(folder))
            patch.setenv("PATH", str(folder))
            yield
    finally:
        for link in links:
            link.unlink()


def _link(folder: Path, names: Iterable[str]) -> list[Path]:
    links = {folder / name: place for name in names if (place := find(name))}
    for link, place in links.items():
        link.symlink_to(place)
    return list(links)
