"""A PostgreSQL server that checks login tokens like a cloud database, by passing a cleartext password to a verifier.

Cloud providers attach their verifier through PAM or an extension. Here the verifier is an LDAP server, because LDAP
needs no system configuration files.
"""

import calendar
import contextlib
import hashlib
import hmac
import os
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from urllib.parse import parse_qsl, quote, urlsplit

import psycopg
import trustme

from relay.local.sandbox import NOBODY, Sandbox, is_root
from tests.support.environment import OPTIONS
from tests.support.fake_clouds import FakeAws
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries

#: A host name that the relay treats as remote, but that resolves to 127.0.0.1.
REMOTE = "127.1"

_ACCESS = """\
host all postgres 127.0.0.1/32 trust
host all expiring 127.0.0.1/32 password
host all all 127.0.0.1/32 ldap ldapserver=127.0.0.1 ldapport={port} ldapprefix="cn="
"""
_BIND, _BOUND, _INVALID_CREDENTIALS = 0x60, 0x61, 49


class Verifier(socketserver.ThreadingTCPServer):
    """An LDAP server that accepts a simple bind if `accepts` returns true. `seen` records each user and password."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Bind)
        self.accepts: Callable[[str, str], bool] = lambda _user, _token: False
        self.seen: list[tuple[str, str]] = []


class _Bind(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self._header()
        number = self._value()
        assert self._header()[0] == _BIND
        _version, name, password = self._value(), self._value(), self._value()
        login = name.decode().removeprefix("cn="), password.decode()
        self.server.seen.append(login)
        code = 0 if self.server.accepts(*login) else _INVALID_CREDENTIALS
        body = bytes([2, len(number), *number, _BOUND, 7, 10, 1, code, 4, 0, 4, 0])
        self.wfile.write(bytes([0x30, len(body)]) + body)
        self.rfile.read()

    def _header(self) -> tuple[int, int]:
        tag, length = self.rfile.read(2)
        return tag, int.from_bytes(self.rfile.read(length & 0x7F)) if length & 0x80 else length

    def _value(self) -> bytes:
        return self.rfile.read(self._header()[1])


def verify_rds_token(token: str, aws: FakeAws) -> tuple[str, str, str] | None:
    """Verifies an RDS token without botocore. Returns (host:port, user, region), or None if the token is invalid."""
    url = urlsplit(f"https://{token}")
    fields = dict(parse_qsl(url.query))
    signature, date = fields.pop("X-Amz-Signature"), fields["X-Amz-Date"]
    access_key, _, scope = fields["X-Amz-Credential"].partition("/")
    query = "&".join(f"{key}={quote(value, safe='')}" for key, value in sorted(fields.items()))
    request = f"GET\n/\n{query}\nhost:{url.netloc}\n\nhost\n{hashlib.sha256().hexdigest()}"
    key = f"AWS4{aws.secret_key}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    text = f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
    _, region, service, _ = scope.split("/")
    is_valid = (
        hmac.digest(key, text.encode(), "sha256").hex() == signature
        and (access_key, service, fields["Action"]) == (aws.access_key, "rds-db", "connect")
        and fields["X-Amz-Security-Token"] in aws.issued
        and time.time() < calendar.timegm(time.strptime(date, "%Y%m%dT%H%M%SZ")) + int(fields["X-Amz-Expires"])
    )
    return (url.netloc, fields["DBUser"], region) if is_valid else None


@dataclass(frozen=True)
class CloudDatabase:
    """A server that requires a token, except from `postgres` (trusted) and `expiring` (an ordinary password)."""

    postgres: Postgres
    verifier: Verifier
    ca_file: str

    @property
    def port(self) -> int:
        return self.postgres.port

    def dsn(self, **changed: object) -> str:
        usual = {"host": REMOTE, "port": self.port, "dbname": "app", "user": "relay"}
        return psycopg.conninfo.make_conninfo(**usual | changed)

    def run(self, statement: str, database: str = "app") -> list[tuple]:
        with psycopg.connect(self.postgres.dsn(database), autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description is not None else []

    def end_sessions(self) -> None:
        self.run("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename <> 'postgres'")


@contextlib.contextmanager
def cloud_database(*, tls: bool) -> Iterator[CloudDatabase]:
    """Uses Debian's PostgreSQL, since not every build has TLS and LDAP."""
    with Sandbox() as sandbox, Verifier() as verifier:
        threading.Thread(target=verifier.serve_forever, args=(0.02,), daemon=True).start()
        authority = trustme.CA()
        files = {
            "ssl_ca_file": authority.cert_pem.bytes(),
            "ssl_cert_file": (both := authority.issue_cert("localhost").private_key_and_cert_chain_pem.bytes()),
            "ssl_key_file": both,
            "hba_file": _ACCESS.format(port=verifier.server_address[1]).encode(),
        }
        for name, content in files.items():
            (file := sandbox.path / name).write_bytes(content)
            file.chmod(0o600)
            if is_root():
                os.chown(file, NOBODY, NOBODY)
        options = OPTIONS | {name: str(sandbox.path / name) for name in files} | {"ssl": "on" if tls else "off"}
        with Postgres(sandbox, binaries=binaries("15"), options=options, tcp=True) as postgres:
            yield CloudDatabase(postgres, verifier, options["ssl_ca_file"])
        verifier.shutdown()
