"""Keeps the tests away from other hosts, so that even a broken egress policy would send no packet to one.

A process can connect only to loopback addresses, and no name but `localhost` resolves. In a network namespace that the
tests have created, which has no route out, it can reach everything. The guard covers Python's sockets, and the
connections of uvloop and psycopg. PYTHONPATH takes it into every Python that `subprocess` starts, except pip. It cannot
see a program in another language, or a Python that ignores PYTHONPATH.

The variable NETWORK_GUARD_FOLDER can name a folder with these files, which are read whenever they are needed:

- `names.json` has a list of results for each name, which take turns. Each result is a list of addresses.
  A name without results goes to the system's resolver, for a test that makes the resolver hang before it asks anybody.
- `ports.json` lists the only ports that may be connected to, at 127.0.0.1.
- `refused` is written by the guard, with a line for each address that it has refused.

The guard imports no module that it changes, since tests check what the relay imports.
"""

import errno
import functools
import os
import sys
from collections import Counter
from collections.abc import Callable
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Any

# A child has this folder on its path, and not the package `tests`.
if __package__:
    from tests.support.guard import program_guard
else:
    import program_guard

FOLDER = Path(__file__).parent
SETTINGS_VARIABLE = "NETWORK_GUARD_FOLDER"
BLOCKED_MESSAGE = "refused by the tests' network guard"
_MACHINE = "NETWORK_GUARD_MACHINE"
# These pass without a look-up of the guard's own, which would add to what a benchmark measures.
_PLAINLY_LOCAL = ("127.0.0.1", b"127.0.0.1", "localhost", b"localhost")


def _namespace() -> str:
    link = Path("/proc/thread-self/ns/net")
    return str(link.readlink()) if link.is_symlink() else "none"


# The namespace in which the first guarded process began.
_machine = os.environ.get(_MACHINE) or _namespace()
_look_ups = Counter[str]()


def is_loopback(address: str) -> bool:
    """Whether a connection to this IP address stays on the loopback device."""
    import ipaddress  # noqa: PLC0415

    ip = ipaddress.ip_address(address)
    ip = getattr(ip, "ipv4_mapped", None) or ip
    return ip.is_loopback or ip.is_unspecified


def _setting(name: str) -> Any:
    if SETTINGS_VARIABLE not in os.environ or not (file := Path(os.environ[SETTINGS_VARIABLE], name)).exists():
        return None
    import json  # noqa: PLC0415

    return json.loads(file.read_text())


def _addresses(host: str | bytes, family: int = 0) -> list[str]:
    """Returns the addresses of a host without asking a name server. Raises gaierror for any name but `localhost`."""
    import _socket  # noqa: PLC0415

    flags = 0 if host in ("localhost", b"localhost") else _socket.AI_NUMERICHOST
    return [entry[4][0] for entry in _socket.getaddrinfo(host, None, family, _socket.SOCK_STREAM, 0, flags)]


def _listed(host: str | bytes | None) -> tuple[str, list[list[str]] | None]:
    name = (host.decode() if isinstance(host, bytes) else host or "").rstrip(".")
    return name, (_setting("names.json") or {}).get(name)


def _check_name(host: str | bytes | None) -> None:
    if host and host not in _PLAINLY_LOCAL and _listed(host)[1] != []:
        try:
            _addresses(host)
        except OSError:
            if _namespace() == _machine:
                raise


def _check_address(host: str, port: int | str, family: int = 0) -> None:
    ports = _setting("ports.json")
    if ports is not None:
        allowed = host == "127.0.0.1" and int(port) in ports
    else:
        allowed = not host or host in _PLAINLY_LOCAL or _namespace() != _machine
        allowed = allowed or all(map(is_loopback, _addresses(host, family)))
    if not allowed:
        if SETTINGS_VARIABLE in os.environ:
            with Path(os.environ[SETTINGS_VARIABLE], "refused").open("a") as refused:
                refused.write(f"{host}\n")
        raise OSError(errno.ENETUNREACH, BLOCKED_MESSAGE)


def _guard_socket(socket: ModuleType) -> None:
    _guard_resolver(socket)

    def checked(method: Callable[..., Any], fewest_with_address: int) -> Callable[..., Any]:
        def call(sock: Any, *arguments: Any) -> Any:
            if len(arguments) >= fewest_with_address and sock.family in (socket.AF_INET, socket.AF_INET6):
                _check_address(*arguments[-1][:2], sock.family)
            return method(sock, *arguments)

        return call

    for name, fewest_with_address in {"connect": 1, "connect_ex": 1, "sendto": 2, "sendmsg": 4}.items():
        setattr(socket.socket, name, checked(getattr(socket.socket, name), fewest_with_address))


def _guard_resolver(socket: ModuleType) -> None:
    def checked(look_up: Callable[[str], Any]) -> Callable[[str], Any]:
        def call(host: str) -> Any:
            _check_name(host)
            return look_up(host)

        return call

    socket.gethostbyname, socket.gethostbyname_ex = checked(socket.gethostbyname), checked(socket.gethostbyname_ex)
    resolve = socket.getaddrinfo

    def getaddrinfo(host: Any, port: Any, *arguments: Any, **hints: Any) -> list[Any]:
        name, results = _listed(host)
        if not results:
            _check_name(host)
            return resolve(host, port, *arguments, **hints)
        addresses = results[_look_ups[name] % len(results)]
        _look_ups[name] += 1
        if not addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [entry for address in addresses for entry in resolve(address, port, *arguments, **hints)]

    socket.getaddrinfo = getaddrinfo


def _guard_uvloop(uvloop: ModuleType) -> None:
    """libuv looks names up and connects without Python's sockets."""
    resolve, connect = uvloop.Loop.getaddrinfo, uvloop.Loop.create_connection

    async def getaddrinfo(loop: Any, host: Any, port: Any, **hints: Any) -> Any:
        _check_name(host)
        return await resolve(loop, host, port, **hints)

    async def create_connection(loop: Any, factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:
        if host is not None:
            _check_address(host, port)
        return await connect(loop, factory, host, port, **options)

    uvloop.Loop.getaddrinfo, uvloop.Loop.create_connection = getaddrinfo, create_connection


def _guard_psycopg(psycopg: ModuleType) -> None:
    """libpq connects without Python's sockets. psycopg looks names up itself, so only addresses are left to check."""
    import ipaddress  # noqa: PLC0415

    def check(conninfo: str, options: dict[str, Any]) -> None:
        try:
            found = psycopg.conninfo.conninfo_to_dict(conninfo) | options
        except (psycopg.Error, ValueError):
            return  # `connect` fails in the same way
        hosts = [found.get(key) or os.environ.get(f"PG{key.upper()}", "") for key in ("hostaddr", "host")]
        for host in str(hosts[0] or hosts[1]).split(","):
            try:
                ipaddress.ip_address(host)
                _check_address(host, found.get("port") or 5432)
            except ValueError:
                continue
            except OSError as error:
                raise psycopg.OperationalError(f"connection to {host} failed: {error.strerror}") from None

    connect, connect_async = psycopg.Connection.connect.__func__, psycopg.AsyncConnection.connect.__func__

    def checked(cls: type, conninfo: str = "", **options: Any) -> Any:
        check(conninfo, options)
        return connect(cls, conninfo, **options)

    async def checked_async(cls: type, conninfo: str = "", **options: Any) -> Any:
        check(conninfo, options)
        return await connect_async(cls, conninfo, **options)

    psycopg.Connection.connect, psycopg.AsyncConnection.connect = classmethod(checked), classmethod(checked_async)
    psycopg.connect = psycopg.Connection.connect


def _guard_subprocess(subprocess: ModuleType) -> None:
    """Many tests give a child exactly the variables that it may see, so the guard adds its own at the last moment."""
    start = subprocess.Popen.__init__

    @functools.wraps(start)
    def guarded(process: Any, *arguments: Any, env: Any = None, **options: Any) -> None:
        env = {**(os.environ if env is None else env), _MACHINE: _machine}
        others = [each for each in str(env.get("PYTHONPATH", "")).split(os.pathsep) if each not in ("", str(FOLDER))]
        env["PYTHONPATH"] = os.pathsep.join([str(FOLDER), *others])
        start(process, *arguments, env=env, **options)

    subprocess.Popen.__init__ = guarded
    program_guard.guard_subprocess(subprocess)


_GUARDS = {"socket": _guard_socket, "uvloop": _guard_uvloop, "psycopg": _guard_psycopg, "subprocess": _guard_subprocess}


class NetworkGuard:
    """An entry of `sys.meta_path` that changes a module of _GUARDS as soon as it is imported."""

    @staticmethod
    def find_spec(name: str, path: Any = None, _target: Any = None) -> ModuleSpec | None:
        if name not in _GUARDS or (spec := PathFinder.find_spec(name, path)) is None or spec.loader is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_guard(module: ModuleType) -> None:
            execute(module)
            _GUARDS[name](module)

        spec.loader.exec_module = execute_and_guard
        return spec


def is_pip(argv: list[str]) -> bool:
    """Whether this command line of Python runs pip, which may install packages."""
    program = argv[2:3] if argv[1:2] == ["-m"] else argv[1:2]
    return any(Path(each).name in ("pip", "pip3", "__pip-runner__.py") for each in program)


def install() -> None:
    """Guards this process and its children, unless it is pip or is guarded already."""
    # A child has imported this file under another name, so the classes differ.
    if is_pip(sys.orig_argv) or any(type(each).__name__ == NetworkGuard.__name__ for each in sys.meta_path):
        return
    sys.meta_path.insert(0, NetworkGuard())
    for name, guard in _GUARDS.items():
        if name in sys.modules:
            guard(sys.modules[name])
