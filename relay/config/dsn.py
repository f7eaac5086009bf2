"""Checks connection strings, so that libpq does not misread a special character in a password.

If it did, it could look up a part of the password as a host name.
"""

import functools
import re
from collections.abc import Iterator, Mapping
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.config.secrets import REFERENCE_SYNTAX, UNEXPANDED_VARIABLE, Secret
from relay.errors import ConfigError

_URI = re.compile(r"postgres(?:ql)?://")
# SQLAlchemy names its driver in the scheme.
_DRIVER = re.compile(r"^(postgres(?:ql)?)\+\w+(?=://)")
_ANY_SCHEME = re.compile(r"\W*[A-Za-z][\w+:-]*://")
_DOTNET = re.compile(r"[A-Z][A-Za-z ]*=[^;]*;")
_UNKNOWN = re.compile(r'(?:invalid URI query parameter:|invalid connection option) "([A-Za-z_-]{1,40})"\s*')
_ABOUT_TLS = re.compile("ssl|tls|encrypt", re.IGNORECASE)
_HOST_WITH_PORT = re.compile(r"(?:^|&)host=[\w.-]+(?::|%3[Aa])[0-9]+(?:&|$)")
_EQUALS_IN_OPTIONS = re.compile(r"(?:^|&)options=[^&]*=")
_PLUS_IN_OPTIONS = re.compile(r"(?:^|&)options=[^&]*(?:-c\+|\+-[c-])")
# libpq checks these only when it connects, so that a wrong value would look like an outage.
_CHOICES = {
    "sslmode": ("disable", "allow", "prefer", "require", "verify-ca", "verify-full"),
    "channel_binding": ("disable", "prefer", "require"),
    "gssencmode": ("disable", "prefer", "require"),
    "target_session_attrs": ("any", "read-write", "read-only", "primary", "standby", "prefer-standby"),
}
_SEVERAL_HOSTS = "write postgresql://USER:PASSWORD@HOST1:PORT1,HOST2:PORT2/DATABASE"
# For libpq, the first "@" ends the user and password, unless a "/" comes before it.
_URI_PARTS = re.compile(_URI.pattern + r"(?:(?P<user>[^@/]*)@)?(?P<hosts>[^/?]*)(?P<path>[^?]*)")
_HOST = re.compile(r" *[\w.-]*|[0-9A-Fa-f:.]+(%[\w.-]+)?|[/@].*")  # a name, an IPv6 address, a socket
_ADDRESS = re.compile(r"[0-9.]*|[0-9A-Fa-f.]*:[0-9A-Fa-f:.]*(%[\w.-]+)?")
_PORT = re.compile(r"\s*\+?0*([1-9][0-9]{0,4})\s*")
_SECRETS = ("password", "sslpassword", "oauth_client_secret")
_ADVICE = (
    "not a connection string such as postgresql://USER:PASSWORD@HOST:PORT/DATABASE; percent-encode (%XX) each "
    "character of the password that is not a letter or digit (in the form key=value: put the password in single "
    "quotes), or leave the password out and set PGPASSWORD. The text is not shown, since it may contain a password"
)


def dsn_error(text: str) -> str | None:
    """Return what to do about a connection string that libpq cannot read or would misread, or None.

    libpq's own messages are not shown, since they may quote a part of the password.
    """
    text = strip_driver(text)
    parts = parse_dsn(text)
    if parts is None:
        return _unreadable(text)
    if _cut_short(text):
        return _ADVICE
    if _HOST_WITH_PORT.search(_query(text)):
        return f"has a port in the host parameter, which SQLAlchemy supports but libpq does not; {_SEVERAL_HOSTS}"
    if not _plausible(parts):
        if UNEXPANDED_VARIABLE.search(text):
            return (
                f"variables inside a string are not expanded; pass the entire connection string as {REFERENCE_SYNTAX}"
            )
        return _ADVICE
    wrong = (name for name, choices in _CHOICES.items() if parts.get(name) and parts[name] not in choices)
    return next((f"{name} must be one of {', '.join(_CHOICES[name])}" for name in wrong), None)


def dsn_warnings(text: str) -> Iterator[str]:
    """Yield a sentence for each part of a valid connection string that libpq reads differently from SQLAlchemy."""
    query = _query(strip_driver(text))
    if sum(each.startswith("host=") for each in query.split("&")) > 1:
        yield f"repeats the host parameter, but libpq uses only the last value; {_SEVERAL_HOSTS}"
    if _PLUS_IN_OPTIONS.search(query):
        yield "has a + in the options parameter, which libpq does not read as a space; write %20"


def _query(text: str) -> str:
    """Return what follows the "?" of a URI."""
    uri = _URI_PARTS.match(text)
    return text[uri.end() + 1 :] if uri else ""


def _unreadable(text: str) -> str:
    """Return what to do about a connection string that libpq refuses."""
    if _ANY_SCHEME.match(text) and not _URI.match(text):
        return "a URL must begin with postgresql://, without quotes, spaces or a prefix such as jdbc:"
    if _DOTNET.match(text):
        return (
            "uses the .NET format with semicolons; write postgresql://USER:PASSWORD@HOST:PORT/DATABASE, and specify "
            "any TLS requirement as ?sslmode=MODE"
        )
    if (name := _unknown_parameter(text)) and _ABOUT_TLS.search(name):
        return (
            f"has the parameter {name}, which libpq does not support, and removing it may make TLS optional; give the "
            "relay a separate connection string with sslmode=require, or with sslmode=verify-full to also verify the "
            "server's certificate"
        )
    if name:
        return (
            f"has the parameter {name}, which libpq does not support; remove it, or give the relay a separate "
            "connection string if your application needs it"
        )
    if _EQUALS_IN_OPTIONS.search(_query(text)):
        return 'has "=" inside the options parameter; encode it as %3D, and a space as %20'
    return _ADVICE


def strip_driver(text: str) -> str:
    """Return the connection string with postgresql:// for a scheme such as postgresql+psycopg://."""
    return _DRIVER.sub(r"\1", text)


def current_dsn(dsn: Secret, password: Secret | None, address: Mapping[str, str], key: str) -> str:
    """Return the connection string with the password, both as their files contain them now.

    The parameters in `address` replace its own; another user gets no password. Raises ConfigError if one of them cannot
    be used; `key` names the connection string there.
    """
    texts = []
    for secret in (dsn, password):
        now = secret.reread() if secret else None
        if now and now.error:
            raise ConfigError(f"database: {now.error}")
        texts.append(now.get_secret_value() if now else "")
    texts[0] = strip_driver(texts[0])
    if fault := dsn_error(texts[0]):
        raise ConfigError(f"{key}: {fault}")
    replaced = dict(address)
    if "host" in replaced:
        replaced["hostaddr"] = ""  # libpq would connect there, whatever the host is
    if "user" in replaced and replaced["user"] != (own := conninfo_to_dict(texts[0])).get("user"):
        # An empty password would keep libpq from looking for that of the other user.
        return make_conninfo("", **({key: value for key, value in own.items() if key != "password"} | replaced))
    if password:
        replaced["password"] = texts[1]
    return make_conninfo(texts[0], **replaced) if replaced else texts[0]


def dsn_address(dsn: Secret) -> list[str | None]:
    """Return the parameters that say to which database a connection string leads."""
    parts = parse_dsn(dsn.get_secret_value()) or {}
    return [parts.get(key) for key in ("host", "hostaddr", "port", "dbname", "service")]


def has_port(dsn: Secret) -> bool:
    """Whether a connection string names a port."""
    return bool((parse_dsn(dsn.get_secret_value()) or {}).get("port"))


def contains_secret(text: str) -> bool:
    """Whether a valid connection string contains a password."""
    parts = parse_dsn(text) or {}
    return any(parts.get(key) for key in _SECRETS)


def has_password(text: str) -> bool:
    """Whether a valid connection string contains the user's password; that of a key does not count."""
    return bool((parse_dsn(text) or {}).get("password"))


@functools.lru_cache(maxsize=64)  # thousands of listed databases share one connection string
def parse_dsn(text: str) -> Mapping[str, Any] | None:
    """Return the parameters as libpq reads them, or None if it cannot."""
    try:
        return None if "\0" in text else conninfo_to_dict(strip_driver(text))
    except psycopg.ProgrammingError:
        return None


def _unknown_parameter(text: str) -> str | None:
    """Return the name of the first parameter that libpq refuses, unless it may be a part of a password."""
    try:
        conninfo_to_dict(text)
    except psycopg.ProgrammingError as error:
        found = _UNKNOWN.fullmatch(str(error))
    else:
        return None
    if _URI.match(text):
        # An "@" after the "?" may be the real end of a password.
        text = "" if "@" in (query := text.partition("?")[2]) else f"&{query}"
    place = re.search(rf"[&\s]{found[1]}\s*=", text) if found else None
    follows_secret = place is not None and any(key in text[: place.start()] for key in _SECRETS)
    return found[1] if found and place and not follows_secret else None


def _cut_short(text: str) -> bool:
    """Whether an "@" or "/" has cut the password in a URI short, so that libpq reads the rest as something else.

    The real "@HOST:PORT/DATABASE" is then a part of the hosts or of the path. In the parameters, an "@" is ordinary.
    """
    uri = _URI_PARTS.match(text)
    if uri is None:
        return False
    has_password = ":" in (uri["user"] or "")
    return (has_password and "@" in uri["hosts"]) or re.search("[:/]", uri["path"].partition("@")[2]) is not None


def _plausible(parts: Mapping[str, Any]) -> bool:
    """Whether hosts, addresses and ports are well-formed, and the database is not itself a connection string."""
    hosts, addresses, ports = (str(parts.get(key, "")).split(",") for key in ("host", "hostaddr", "port"))
    return (
        all(map(_HOST.fullmatch, hosts))
        and all(map(_ADDRESS.fullmatch, addresses))
        and all((found := _PORT.fullmatch(port)) and int(found[1]) < 65_536 for port in filter(None, ports))
        and not _URI.search(str(parts.get("dbname", "")))
    )
