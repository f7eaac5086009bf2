"""Splits a URL exactly as the HTTP sender's library (httpx) does."""

import re
from typing import NamedTuple

import httpx

_DEFAULT_PORTS = {"http": 80, "https": 443}
_OCTET = r"(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
# Most URLs need no encoding or normalization. Matching them here spares a command the import of httpx.
_PLAIN = re.compile(
    rf"(https?)://((?:[a-z0-9-]++\.)*+[a-z][a-z0-9-]*+|(?:{_OCTET}\.){{3}}{_OCTET})(?::([1-9]\d{{0,4}}))?"
    r"((?:/(?!\.)[\w.~%:-]*+)*+)(\?[\w.~%=&-]++)?",
    re.ASCII,
)


class UrlParts(NamedTuple):
    """A normalized URL, in ASCII. `host` has no brackets, and `port` is None if it is the scheme's default."""

    scheme: str
    host: str
    port: int | None
    path_and_query: str
    has_userinfo: bool

    @property
    def base(self) -> str:
        """The URL without its user, path and query."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{self.scheme}://{host}{'' if self.port is None else f':{self.port}'}"


def split_url(text: str) -> UrlParts:
    """Returns the parts of a URL. Raises ValueError if httpx rejects it."""
    if plain := _PLAIN.fullmatch(text):
        scheme, host, digits, path, query = plain.groups("")
        port = int(digits) if digits and int(digits) != _DEFAULT_PORTS[scheme] else None
        return UrlParts(scheme, host, port, f"{path or '/'}{query}", has_userinfo=False)
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL as error:
        raise ValueError(str(error)) from None
    host, path = url.raw_host.decode("ascii"), url.raw_path.decode("ascii")
    return UrlParts(url.scheme, host, url.port, path, has_userinfo=bool(url.userinfo))
