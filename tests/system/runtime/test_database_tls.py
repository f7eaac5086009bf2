"""A database that requires TLS: host name verification, and login by password file or client certificate.

These tests use Debian's PostgreSQL, because not every build supports TLS.
"""

import os
import ssl
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest
import trustme

from relay.config import load
from relay.database.schema.migrate import compare_schema_version, migrate
from relay.errors import DatabaseUnavailableError
from relay.local.sandbox import NOBODY, Sandbox, is_root
from relay.operator.check.configuration import check_configuration
from relay.operator.check.database import check_database
from relay.operator.check_result import CheckResult
from tests.support.environment import OPTIONS, new_sandbox
from tests.support.installation import Installation
from tests.support.postgres import Postgres
from tests.support.postgres_versions import binaries
from tests.support.receiver import Receiver
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("postgresql-15")

# pg_hba.conf: the test superuser connects without TLS. The relay needs TLS, and a password or a client certificate.
ACCESS = """\
host    all   postgres    127.0.0.1/32 trust
hostssl relay by_password 127.0.0.1/32 scram-sha-256
hostssl relay by_certificate 127.0.0.1/32 cert
"""
ROLES = """
CREATE ROLE by_password LOGIN PASSWORD 'a "quoted" \\ one' IN ROLE outbox_relay;
CREATE ROLE by_certificate LOGIN IN ROLE outbox_relay
"""
SHOP = "INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'shop', '{}')"
SECURE = """
SELECT bool_and(ssl), count(*) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name LIKE 'relay %'
"""


async def check(file: Path) -> list[CheckResult]:
    settings = load(file)
    found, destinations = check_configuration(settings)
    return found + [each async for each in check_database(settings, destinations, compare_schema=False)]


@dataclass(frozen=True)
class Secured:
    """A PostgreSQL server with a certificate for `localhost`, and the directory with the client's TLS files."""

    postgres: Postgres
    folder: Path

    def dsn(self, user: str, *, host: str = "localhost", ca: str = "ca.pem", **more: str) -> str:
        """Returns a connection string that verifies the server's host name."""
        parts = {"sslmode": "verify-full", "sslrootcert": str(self.folder / ca), **more}
        query = "&".join(f"{key}={value}" for key, value in parts.items())
        return f"postgresql://{user}@{host}:{self.postgres.port}/relay?{query}"

    @property
    def by_password(self) -> str:
        """The connection string with a password file."""
        return self.dsn("by_password", passfile=str(self.folder / "passfile"))

    @property
    def by_certificate(self) -> str:
        """The connection string with a client certificate."""
        return self.dsn("by_certificate", sslcert=f"{self.folder}/client.pem", sslkey=f"{self.folder}/client.key")


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with two CAs, plus a server and a client certificate issued by the first CA."""
    folder = tmp_path_factory.mktemp("tls")
    authority, other = trustme.CA(), trustme.CA()
    authority.cert_pem.write_to_path(str(folder / "ca.pem"))
    other.cert_pem.write_to_path(str(folder / "other.pem"))
    client = authority.issue_cert("client.example", common_name="by_certificate")
    client.cert_chain_pems[0].write_to_path(str(folder / "client.pem"))
    client.private_key_pem.write_to_path(str(folder / "client.key"))
    (folder / "client.key").chmod(0o600)
    (folder / "server").mkdir()
    server = authority.issue_cert("localhost")
    server.cert_chain_pems[0].write_to_path(str(folder / "server" / "server.pem"))
    server.private_key_pem.write_to_path(str(folder / "server" / "server.key"))
    return folder


def restrict_access(connection: psycopg.Connection) -> None:
    """Replaces the server's pg_hba.conf with ACCESS."""
    [[access]] = connection.execute("SHOW hba_file").fetchall()
    Path(access).write_text(ACCESS)
    connection.execute("SELECT pg_reload_conf()")


@pytest.fixture(scope="module")
async def secured(files: Path) -> AsyncIterator[Secured]:
    """A PostgreSQL server with TLS and a migrated database."""
    with new_sandbox() as sandbox:
        tls = {"ssl": "on", "ssl_ca_file": "ca.pem", "ssl_cert_file": "server.pem", "ssl_key_file": "server.key"}
        for name in ("ca.pem", "server/server.pem", "server/server.key"):
            copy = sandbox.path / Path(name).name
            copy.write_bytes((files / name).read_bytes())
            copy.chmod(0o600)
            if is_root():
                os.chown(copy, NOBODY, NOBODY)
        options = {key: str(sandbox.path / value) if key.endswith("_file") else value for key, value in tls.items()}
        with Postgres(sandbox, binaries=binaries("15"), options={**OPTIONS, **options}, tcp=True) as postgres:
            await migrate(postgres.create_database("relay"))
            with psycopg.connect(postgres.dsn("relay"), autocommit=True) as connection:
                connection.execute(ROLES)
                restrict_access(connection)
            # In a password file, colons and backslashes are escaped by a backslash.
            passfile = files / "passfile"
            passfile.write_text(f'localhost:{postgres.port}:relay:by_password:a "quoted" \\\\ one\n')
            passfile.chmod(0o600)
            yield Secured(postgres, files)


@pytest.fixture
def superuser(secured: Secured) -> Iterator[psycopg.Connection]:
    """A superuser connection for the test. The job table is truncated first."""
    with psycopg.connect(secured.postgres.dsn("relay"), autocommit=True) as connection:
        connection.execute("TRUNCATE outbox.job")
        yield connection


@pytest.fixture
async def relay(sandbox: Sandbox, tmp_path: Path) -> AsyncIterator[Installation]:
    """An installation without a DSN. The test must set `dsn`."""
    installation = Installation(sandbox, tmp_path, "")
    yield installation
    await installation.close()


@pytest.mark.parametrize("way", ["by_password", "by_certificate"])
async def test_every_connection_to_a_verified_database_is_encrypted(
    relay: Installation, secured: Secured, superuser: psycopg.Connection, receiver: Receiver, way: str
) -> None:
    relay.dsn = getattr(secured, way)
    relay.configure({"shop": {"url": receiver.url()}})
    replica = await relay.start()
    superuser.execute(SHOP)
    await receiver.wait_for(1)

    def connections() -> int:
        [(encrypted, number)] = superuser.execute(SECURE).fetchall()
        assert encrypted
        return number

    # Expect a pool connection and the LISTEN connection, which may open later.
    await eventually(lambda: connections() >= 2)
    assert await replica.stop() == 0


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"ca": "other.pem"}, "certificate verify failed"),
        ({"host": "127.0.0.1"}, 'does not match host name "127.0.0.1"'),
        ({"sslmode": "disable"}, "no encryption"),
        ({"passfile": "/nowhere"}, "no password supplied"),
    ],
    ids=["authority", "name", "plain", "password"],
)
async def test_command_exits_with_3_if_tls_verification_or_login_fails(
    relay: Installation, secured: Secured, receiver: Receiver, changed: dict[str, str], why: str
) -> None:
    relay.dsn = secured.dsn("by_password", **{"passfile": str(secured.folder / "passfile"), **changed})
    relay.configure({"shop": {"url": receiver.url()}})
    refused = await relay.command("status")
    assert refused.code == 3
    assert why in refused.error
    assert "Traceback" not in refused.error


async def test_login_without_the_required_client_certificate_is_rejected(
    relay: Installation, secured: Secured, receiver: Receiver
) -> None:
    relay.dsn = secured.dsn("by_certificate", sslcert="/nowhere")
    relay.configure({"shop": {"url": receiver.url()}})
    refused = await relay.command("status")
    assert refused.code == 3
    assert "requires a valid client certificate" in refused.error


async def test_password_file_readable_by_others_is_not_used(
    relay: Installation, secured: Secured, receiver: Receiver, tmp_path: Path
) -> None:
    copy = tmp_path / "passfile"
    copy.write_bytes((secured.folder / "passfile").read_bytes())
    copy.chmod(0o640)
    relay.dsn = secured.dsn("by_password", passfile=str(copy))
    relay.configure({"shop": {"url": receiver.url()}})
    refused = await relay.command("status")
    assert refused.code == 3
    assert "has group or world access" in refused.error


@pytest.mark.parametrize(
    ("user", "key", "name", "encoding", "cause"),
    [
        ("by_password", "passfile", "passfile", "utf-8-sig", "begins with a byte order mark"),
        ("by_certificate", "sslrootcert", "ca.pem", "utf-16", "contains NUL bytes, as UTF-16"),
        ("by_certificate", "sslkey", "client.key", "utf-16", "contains NUL bytes, as UTF-16"),
    ],
)
async def test_check_reports_a_file_whose_encoding_libpq_cannot_read(
    secured: Secured,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    user: str,
    key: str,
    name: str,
    encoding: str,
    cause: str,
) -> None:
    saved = tmp_path / name
    saved.write_text((secured.folder / name).read_text(), encoding)
    saved.chmod(0o600)
    monkeypatch.setenv("RELAY_DATABASE_DSN", f"{getattr(secured, user)}&{key}={saved}")
    [fault] = [each for each in await check(Path(os.devnull)) if each.level == "fault"]
    assert f"the database's {key} {saved} {cause}" in fault.sentence


async def test_libpq_reads_pem_files_with_a_byte_order_mark_and_crlf(
    secured: Secured, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("ca.pem", "client.pem", "client.key"):
        (tmp_path / name).write_text((secured.folder / name).read_text(), "utf-8-sig", newline="\r\n")
        (tmp_path / name).chmod(0o600)
    monkeypatch.setenv("RELAY_DATABASE_DSN", Secured(secured.postgres, tmp_path).by_certificate)
    assert [each.level for each in await check(Path(os.devnull)) if each.subject == "database"] == ["ok"]


async def test_check_fails_for_a_destination_ca_file_in_utf_16(
    secured: Secured, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ca, file = tmp_path / "ca.pem", tmp_path / "relay.yaml"
    ca.write_text((secured.folder / "ca.pem").read_text(), "utf-16")
    file.write_text(f"destinations: {{a: {{url: 'https://a.example', signed: false, tls: {{ca_file: {ca}}}}}}}")
    monkeypatch.setenv("RELAY_DATABASE_DSN", secured.by_certificate)
    [fault] = [each for each in await check(file) if each.level == "fault"]
    assert f"{ca} contains NUL bytes, as UTF-16" in fault.sentence


@pytest.fixture
def _trusted_by_the_system(files: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    paths = ssl.get_default_verify_paths()._replace(cafile=str(files / "ca.pem"))
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)


@pytest.mark.usefixtures("_trusted_by_the_system")
@pytest.mark.parametrize("named_in", ["dsn", "variable"])
async def test_sslrootcert_system_works_without_ssl_cert_variables(
    secured: Secured, monkeypatch: pytest.MonkeyPatch, named_in: str
) -> None:
    dsn = f"host=localhost port={secured.postgres.port} dbname=relay user=postgres"
    if named_in == "variable":
        monkeypatch.setenv("PGSSLROOTCERT", "system")
    assert (await compare_schema_version(f"{dsn} sslrootcert=system" if named_in == "dsn" else dsn)).usable


@pytest.mark.usefixtures("_trusted_by_the_system")
@pytest.mark.parametrize(
    ("more", "refusal"), [("host=127.0.0.1", "does not match host name"), ("host=localhost sslmode=require", "weak")]
)
async def test_sslrootcert_system_requires_host_name_verification(secured: Secured, more: str, refusal: str) -> None:
    with pytest.raises(DatabaseUnavailableError, match=refusal):
        await compare_schema_version(
            f"port={secured.postgres.port} dbname=relay user=postgres sslrootcert=system {more}"
        )


async def test_no_verify_mode_of_node_postgres_connects_with_tls(secured: Secured, tmp_path: Path) -> None:
    # The server accepts this user only with TLS, and its certificate is neither trusted nor valid for the address.
    passfile = tmp_path / "passfile"
    passfile.write_text((secured.folder / "passfile").read_text().replace("localhost", "127.0.0.1"))
    passfile.chmod(0o600)
    url = f"postgresql://by_password@127.0.0.1:{secured.postgres.port}/relay?sslmode=no-verify&passfile={passfile}"
    (file := tmp_path / "relay.yaml").write_text(f"database: {{dsn: '{url}'}}")
    assert [each for each in await check(file) if each.level == "fault"] == []
