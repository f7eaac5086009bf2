"""Lets a test start only the programs that it would find on a bare machine, and those that it has asked for.

The variable TESTS_PROGRAMS turns the guard on. It names a folder with a link to each allowed program, which
`tests.support.external_tools` fills. That folder replaces the machine's folders on every child's PATH, so shells are guarded
too. `subprocess` also refuses a command line with the full path of another program. The guard cannot see a full path
inside a script file, or one that is passed to a function of `os` or of uvloop; tools/bare.sh finds those.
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
_FULL_PATH = r"/[\w./+-]*bin/[\w.+-]+"


def _is_own(path: str) -> bool:
    """Whether the set-up has installed this file, or a test has written it. Downloads lie in `.cache`."""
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
    """Raises FileNotFoundError, as a bare machine would, so code that can do without a program still works."""
    program = words[0]
    if _INSTALLERS & {Path(program).name, *(words[2:3] if words[1:2] == ["-m"] else ())}:
        raise FileNotFoundError(errno.ENOENT, INSTALLER_MESSAGE, program)
    if os.sep not in program and not any(Path(each, program).exists() for each in os.get_exec_path(environment)):
        raise FileNotFoundError(errno.ENOENT, BLOCKED_MESSAGE, program)
    for path in (program, *re.findall(_FULL_PATH, " ".join(words[1:]))):
        if path.startswith(os.sep) and os.access(path, os.X_OK) and not _is_allowed(path):
            raise FileNotFoundError(errno.ENOENT, BLOCKED_MESSAGE, path)


def guard_subprocess(subprocess: ModuleType) -> None:
    """Makes the module check each command line."""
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
