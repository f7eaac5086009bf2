"""Files with byte order marks, CRLF or UTF-16 either load normally or fail with an error that names the cause."""

import ssl
from pathlib import Path

import pytest
import trustme
from cryptography.hazmat.primitives import serialization
from psycopg.conninfo import conninfo_to_dict

from relay.config import database_file_errors, warnings
from relay.errors import ConfigError
from relay.http.sender import Sender
from tests.support.config_loading import SECRET, Load

WAYS = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "bom and crlf": lambda text: f"{text}\n".replace("\n", "\r\n").encode("utf-8-sig"),
    "cr": lambda text: f"{text}\n".replace("\n", "\r").encode(),
    "powershell": lambda text: f"\ufeff{text}\r\n".encode("utf-16-le"),
    "utf-16be": lambda text: f"\ufeff{text}\n".encode("utf-16-be"),
    "utf-16 without bom": lambda text: text.encode("utf-16-le"),
    "utf-32": lambda text: text.encode("utf-32"),
    "blank lines": lambda text: f"\n \n{text}\r\n  \r\n\n".encode(),
}
NOT_UTF_8 = ["powershell", "utf-16be", "utf-16 without bom", "utf-32"]
FORMATTED = {"whsec": SECRET, "token": "t" * 20, "url": "https://a.example/x", "proxy": "http://u:p@proxy:1"}
FREE = {"dsn": "postgresql://relay@db/app", "password": "pass wörd"}
EVERY_SECRET = """\
database: {listen_dsn: {file: dsn}, password: {file: password}}
web: {port: 1, admin_token: {file: token}}
destinations:
  a:
    url: {file: url}
    proxy: {file: proxy}
    secrets: [{file: whsec}]
    signatures: [{header: X-Mac, secret: {file: password}}]
    headers: {X-Key: {file: token}}
    auth: {bearer: {file: token}}
  b:
    url: https://b.example
    signed: false
    auth: {basic: {username: {file: password}, password: {file: password}}}
  c:
    url: https://c.example
    signed: false
    auth: {oauth2: {token_url: {file: url}, client_id: c, client_secret: {file: password}}}"""
SHOP = "destinations:\n  a:\n    url: https://a.example\n    "
HMAC = SHOP + "signatures: [{header: X-Mac, secret: {%s}}]"
AUTHORITY = trustme.CA()
CLIENT = AUTHORITY.issue_cert("relay.test")
CA, CERTIFICATE, KEY = (
    each.bytes() for each in (AUTHORITY.cert_pem, CLIENT.cert_chain_pems[0], CLIENT.private_key_pem)
)
TLS = SHOP + "signed: false\n    tls: {ca_file: ca, client_certificate_file: certificate, client_key_file: key}"


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def values(loaded: Load, save, save_free=None):
    """Writes the config and secret files with the encoder `save`, loads them, and returns the resolved values.

    `save_free`, if given, encodes the config file and the free-form secrets instead.
    """
    for name, text in FORMATTED.items():
        Path(name).write_bytes(save(text))
    for name, text in FREE.items():
        Path(name).write_bytes((save_free or save)(text))
    settings = loaded((save_free or save)(EVERY_SECRET), RELAY_DATABASE_DSN="host=db")
    database = conninfo_to_dict(settings.database.current_listen_dsn())
    assert database["password"] == FREE["password"]
    return settings.resolved_destinations(), settings.resolved_tokens(), database


@pytest.mark.parametrize("way", [way for way in WAYS if way not in NOT_UTF_8])
def test_config_and_secret_files_load_the_same_with_a_bom_or_other_line_ends(loaded: Load, way):
    assert values(loaded, WAYS[way]) == values(loaded, str.encode)


@pytest.mark.parametrize("way", NOT_UTF_8)
def test_config_file_may_be_utf_16_or_utf_32(loaded: Load, way):
    assert loaded(WAYS[way]("# größe\nlog:\n  level: debug")).log.level == "debug"


@pytest.mark.parametrize("way", NOT_UTF_8)
def test_secret_file_that_is_not_utf_8_is_rejected(loaded: Load, way):
    Path("mac").write_bytes(WAYS[way]("hunter2"))
    with pytest.raises(ConfigError, match=r"file mac (is not UTF-8 text|contains NUL bytes, .*); save it as UTF-8$"):
        loaded(HMAC % "file: mac").resolved_destinations()


@pytest.mark.parametrize("form", ["{} \r\n", "\t{}", "\ufeff\ufeff{}", "{}\xa0\n", "{}\r\n\x1a"])
def test_surrounding_whitespace_is_stripped_from_keys_tokens_and_urls(loaded: Load, form):
    assert values(loaded, lambda text: form.format(text).encode(), str.encode) == values(loaded, str.encode)


@pytest.mark.parametrize("source", ["file: mac", "env: MAC"])
@pytest.mark.parametrize(
    ("saved", "key", "said"),
    [
        ("hunter2\r\n\r\n", "hunter2", []),
        ("\ufeffhunter2\n", "hunter2", ["begins with a byte order mark"]),
        ("hunter2 \r\n", "hunter2 ", ["has a leading or trailing space"]),
        ("hunter2\nmore\n", "hunter2\nmore", ["a line break"]),
        ("\ufeff\ufeffhunter2", "\ufeffhunter2", ["begins with a byte order mark", "an invisible character"]),
    ],
)
def test_hmac_key_with_stray_whitespace_or_invisible_characters_warns(loaded: Load, source, saved, key, said):
    Path("mac").write_bytes(saved.encode())
    settings = loaded(HMAC % source, MAC=saved)
    assert settings.resolved_destinations()[0].signatures[0].secret == key.encode()
    for words, warning in zip(said, warnings(settings), strict=True):
        assert warning.startswith(source.replace(":", ""))
        assert words in warning
        assert "hunter2" not in warning


def read_tls(loaded: Load, **changed):
    for name, data in ({"ca": CA, "certificate": CERTIFICATE, "key": KEY} | changed).items():
        Path(name).write_bytes(data)
    settings = loaded(TLS)
    Sender().load_tls_files(settings.resolved_destinations())
    return settings


@pytest.mark.parametrize("way", ["bom", "bom and crlf", "blank lines"])
def test_pem_files_in_utf_8_are_read_without_a_warning(loaded: Load, way):
    files = {"ca": CA, "certificate": CERTIFICATE, "key": KEY}
    assert warnings(read_tls(loaded, **{name: WAYS[way](data.decode()) for name, data in files.items()})) == []


ENCRYPTED = serialization.load_pem_private_key(KEY, None).private_bytes(
    serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"x")
)
UNUSABLE = {
    "ca contains NUL bytes, as UTF-16 text does; save it as UTF-8": {"ca": WAYS["powershell"](CA.decode())},
    "certificate contains NUL bytes": {"certificate": WAYS["utf-16be"](CERTIFICATE.decode())},
    "key contains NUL bytes": {"key": WAYS["utf-16 without bom"](KEY.decode())},
    "ca is binary (DER or PKCS #12)": {"ca": ssl.PEM_cert_to_DER_cert(CA.decode())},
    "ca is empty": {"ca": b"\n"},
    "ca has spaces around line 1": {"ca": b"  " + CA.replace(b"\n", b"\n  ")},
    "ca has lost line breaks in line 1": {"ca": CA.replace(b"\n", b"\\n")},
    "key has lost line breaks in line 1": {"key": KEY.replace(b"\n", b"\r")},
    "key contains no private key": {"key": CERTIFICATE},
    "the private key is encrypted": {"key": ENCRYPTED},
}


@pytest.mark.parametrize("cause", UNUSABLE)
def test_tls_file_that_openssl_cannot_read_is_rejected_with_the_cause(loaded: Load, cause):
    with pytest.raises(ConfigError) as caught:
        read_tls(loaded, **UNUSABLE[cause])
    assert str(caught.value).startswith(f"destinations.a.tls: cannot use the TLS files ca, certificate, key: {cause}")


def test_ca_bundle_that_is_partly_utf_16_warns(loaded: Load):
    [warning] = warnings(read_tls(loaded, ca=CA + CERTIFICATE.decode().encode("utf-16-le")))
    assert warning.startswith("ca has a part in UTF-16")


@pytest.mark.parametrize("variable", ["SSL_CERT_FILE", "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE"])
def test_utf_16_certificate_file_named_by_an_environment_variable_warns(loaded: Load, monkeypatch, variable):
    Path("ca").write_bytes(WAYS["powershell"](CA.decode()))
    monkeypatch.setenv(variable, "ca")
    assert warnings(loaded(SHOP + "signed: false")) == [
        f"{variable}: ca contains NUL bytes, as UTF-16 text does; save it as UTF-8"
    ]


@pytest.mark.parametrize(
    ("dsn", "environ", "file"),
    [
        ("passfile=named", {}, "named"),
        ("host=db", {"PGPASSFILE": "named"}, "named"),
        ("host=db", {"HOME": "."}, "./.pgpass"),
    ],
)
def test_passfile_is_checked_in_every_location_that_libpq_searches(loaded: Load, dsn, environ, file):
    Path(file).write_bytes(WAYS["bom"]("*:*:*:*:hunter2"))
    [fault] = database_file_errors(loaded("", RELAY_DATABASE_DSN=dsn), environ)
    assert fault.startswith(f"the database's passfile {file} begins with a byte order mark")
