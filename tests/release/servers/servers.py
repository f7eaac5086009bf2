"""Real web servers on 127.0.0.1 (Debian: apt-get install caddy apache2-bin libapache2-mod-evasive php-cli)."""

import contextlib
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path

from relay.local.sandbox import Sandbox, log_tail
from tests.support import external_tools
from tests.support.ports import free_port
from tests.support.waiting import eventually

_CADDY = """
{{
    admin off
    auto_https off
}}
http://127.0.0.1:{port} {{
    bind 127.0.0.1
    reverse_proxy /hook 127.0.0.1:{upstream}
}}
"""
_APACHE = """
{modules}
LoadModule evasive20_module /usr/lib/apache2/modules/mod_evasive20.so
ServerName localhost
Listen 127.0.0.1:{port}
User nobody
Group nogroup
PidFile {folder}/apache.pid
ErrorLog {folder}/server.log
ProxyPass / http://127.0.0.1:{upstream}/
DOSLogDir {folder}
{directives}
"""
_MODULES = ("mpm_event", "authz_core", "proxy", "proxy_http", "ssl")


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.asynccontextmanager
async def _running(folder: Path, argv: Callable[[int], Sequence[str]]) -> AsyncIterator[int]:
    port, log = free_port(), folder / "server.log"
    with Sandbox() as sandbox:
        process = sandbox.start(argv(port), log=log, env={"HOME": str(folder)})
        await eventually(lambda: _listens(port) or process.poll() is not None, "the server")
        assert process.poll() is None, log_tail(log)
        yield port


def caddy(folder: Path, upstream: int) -> contextlib.AbstractAsyncContextManager[int]:
    """Runs Caddy with a route from /hook to the port `upstream`, and yields its own port."""

    def argv(port: int) -> list[str]:
        (folder / "Caddyfile").write_text(_CADDY.format(port=port, upstream=upstream))
        return [external_tools.require("caddy"), "run", "--adapter", "caddyfile", "--config", str(folder / "Caddyfile")]

    return _running(folder, argv)


def apache(folder: Path, upstream: int, directives: str) -> contextlib.AbstractAsyncContextManager[int]:
    """Runs Apache as a proxy to the port `upstream`. It uses one process, because mod_evasive counts per process."""

    def argv(port: int) -> list[str]:
        modules = "\n".join(f"LoadModule {each}_module /usr/lib/apache2/modules/mod_{each}.so" for each in _MODULES)
        text = _APACHE.format(modules=modules, port=port, folder=folder, upstream=upstream, directives=directives)
        (folder / "apache.conf").write_text(text)
        return [external_tools.require("apache2"), "-X", "-d", str(folder), "-f", "apache.conf"]

    return _running(folder, argv)


def php(folder: Path, script: Path) -> contextlib.AbstractAsyncContextManager[int]:
    """Runs a script for every request in PHP's own server, without a php.ini."""
    return _running(folder, lambda port: [external_tools.require("php"), "-n", "-S", f"127.0.0.1:{port}", str(script)])
