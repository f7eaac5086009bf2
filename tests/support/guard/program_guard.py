"""Restricts a test to the programs of a bare machine, plus the programs that its `needs` marker declares.

Setting TESTS_PROGRAMS enables the guard. The variable points to a directory with a link to each allowed program, which
`tests.support.external_tools` fills. That directory replaces the system directories on every child's PATH, so shells
are restricted too. `subprocess` also rejects a command line that contains the absolute path of any other program. The
guard cannot detect an absolute path inside a script file, or one passed to `os` or uvloop functions. tools/bare.sh
catches those cases.
"""

import errno
import functools
import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from types import ModuleType
from typing import Any

VARIABLE = "TESTS_PROGRAMS"
BLOCKED_MESSAGE = (
    "a bare machine lacks this program; give the test the marker `needs` (tests/support/external_tools.py)"
)
INSTALLER_MESSAGE = "this installer needs the network; a test that runs it belongs in tests/release"
_ROOT = Path(__file__).parents[3]
_INSTALLERS = {"pip", "pip3", "uv", "uvx"}
_FULL_PATH = r"(?<![\w.])/[\w./+-]*bin/[\w.+-]+"


def _is_own(path: str) -> bool:
    """Whether a file belongs to the project, its virtualenv or a test. Downloads in `.cache` do not count."""
    real = Path(path).resolve()
    if real.is_relative_to(Path(sys.prefix).resolve()) or real == Path(sys.executable).resolve():
        return True
    if real.is_relative_to((_ROOT / ".cache").resolve()):
        return False
    places = (_ROOT, Path(os.environ[VARIABLE]).parent, Path("/tmp"), Path("/dev/shm"))
    return any(real.is_relative_to(each.resolve()) for each in places)


def _is_allowed(path: str) -> bool:
    real = Path(path).resolve()
    return _is_own(path) or any(real.is_relative_to(link.resolve()) for link in Path(os.environ[VARIABLE]).iterdir())


def guard_environment(environment: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the environment with the guard's variable and PATH, or unchanged while the guard is off."""
    if not (folder := os.environ.get(VARIABLE)):
        return dict(environment)
    places = [each if not each or _is_own(each) else folder for each in os.get_exec_path(environment)]
    return {**environment, VARIABLE: folder, "PATH": os.pathsep.join(dict.fromkeys(places))}


def _check(words: list[str], environment: Mapping[str, Any]) -> None:
    """Raises FileNotFoundError for a blocked program, as a bare machine would, so that fallback code still works."""
    program = words[0]
    if _INSTALLERS & {Path(program).name, *(words[2:3] if words[1:2] == ["-m"] else ())}:
        raise FileNotFoundError(errno.ENOENT, INSTALLER_MESSAGE, program)
    if os.sep not in program and not any(Path(each, program).exists() for each in os.get_exec_path(environment)):
        raise FileNotFoundError(errno.ENOENT, BLOCKED_MESSAGE, program)
    for path in (program, *re.findall(_FULL_PATH, " ".join(words[1:]))):
        if path.startswith(os.sep) and os.access(path, os.X_OK) and not _is_allowed(path):
            raise FileNotFoundError(errno.ENOENT, BLOCKED_MESSAGE, path)


def guard_subprocess(subprocess: ModuleType) -> None:
    """Patches `subprocess.Popen` to check every command line."""
    start = subprocess.Popen.__init__

    @functools.wraps(start)
    def checked(process: Any, args: Any, *arguments: Any, env: Any = None, **options: Any) -> None:
        if VARIABLE in os.environ:
            env = guard_environment(os.environ if env is None else env)
            words = [args] if isinstance(args, str | bytes | os.PathLike) else list(args)
            program = options.get("executable") or ("/bin/sh" if options.get("shell") else None)
            _check([os.fsdecode(each) for each in ([program, *words] if program else words)], env)
        start(process, args, *arguments, env=env, **options)

    subprocess.Popen.__init__ = checked
