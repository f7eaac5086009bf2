"""Checks URLs with the parser that the sender uses, so that it can send to every accepted URL."""

import re
from urllib.parse import urlsplit

import httpx

from relay.rules.access.egress import canonical_host, host_error, is_address

_LONGEST = 65_536  # httpx's limit
_LONGEST_NAME = 253  # RFC 1035, section 2.3.4, as text
_NOT_A_URL = "not a URL (invalid port or host, or contains a space, backslash or control character)"
_NOT_A_PROXY = (
    "not a proxy URL: expected http://HOST:PORT; percent-encode characters of a password that are not letters or digits"
)


def validate_webhook_url(text: str) -> str:
    """Return the URL of a webhook; raises ValueError, which says what to do, if nothing can be sent to it."""
    url = _read(text)
    if url.scheme not in {"http", "https"}:
        raise ValueError(f"scheme {url.scheme!r} is not supported: write https://…")
    if not url.raw_host:
        raise ValueError("has no host: write https://HOST/PATH")
    if fault := _host_too_long(url):
        raise ValueError(fault)
    if "@" in urlsplit(text).netloc:
        raise ValueError("contains a user or password; use a header with a secret reference")
    if "#" in text:
        raise ValueError("has a fragment (#…), which is never sent; remove it")
    if not text.partition("://")[2].partition("/")[2].isascii():
        raise ValueError("path and query must be ASCII; percent-encode the rest")
    return text


def validate_wake_url(text: str) -> str:
    """Return the address below which replicas have `/wake`, without that path; raises ValueError."""
    if "?" in validate_webhook_url(text):
        raise ValueError("has a query; write only the address of web.port, such as http://relay:8080")
    address = httpx.URL(text)
    path = address.raw_path.decode("ascii").rstrip("/").removesuffix("/wake")
    return f"{address.scheme}://{address.netloc.decode('ascii')}{path}"


def validate_trace_url(text: str) -> str:
    """Return the template of links to a trace viewer; raises ValueError."""
    advice = "write an address such as https://jaeger.example.com/trace/{trace_id}"
    url = _read(text)
    if url.scheme not in {"http", "https"} or not url.raw_host:
        raise ValueError(f"does not begin with http://HOST or https://HOST; {advice}")
    if url.userinfo:
        raise ValueError("contains a user or password, which the dashboard would show; remove it")
    if "{trace_id}" not in text:
        raise ValueError(f"has no {{trace_id}}; {advice}")
    return text


def validate_proxy_url(text: str) -> str:
    """Return the URL of a proxy; raises ValueError, which does not quote the text, if it is not valid.

    An "@" after a "/", "?" or "#" means that a password was not encoded, and that a part of it would be read as the
    host. A path is otherwise ignored.
    """
    try:
        url = _read(text, any_notation=True)
    except ValueError:
        raise ValueError(_NOT_A_PROXY) from None
    unencoded = text.count("@") != urlsplit(text).netloc.count("@")
    if url.scheme not in {"http", "https"} or not url.raw_host or _host_too_long(url) or unencoded:
        raise ValueError(_NOT_A_PROXY)
    return text


def normalize_url(url: str) -> str:
    """Return a valid URL as it is sent: in ASCII, without a default port, and with a path."""
    read = httpx.URL(url)
    return f"{read.scheme}://{read.netloc.decode('ascii')}{read.raw_path.decode('ascii')}"


def host(url: str) -> str:
    """Return the host of a URL: a name in ASCII, or an address without brackets."""
    return httpx.URL(url).raw_host.decode("ascii")


def origin(url: str) -> tuple[str, str, int]:
    """Return scheme, host and port (RFC 6454), with the scheme's default port if the URL has none."""
    read = httpx.URL(url)
    return read.scheme, read.raw_host.decode("ascii"), read.port or (443 if read.scheme == "https" else 80)


def _read(text: str, *, any_notation: bool = False) -> httpx.URL:
    """Return the URL; raises ValueError. With `any_notation`, an address may be written as `127.1`, for example.

    Two parsers are needed, since only `urlsplit` checks ports and brackets. Control characters are refused here, since
    both parsers ignore or accept some.
    """
    if len(text) > _LONGEST:
        raise ValueError(f"has {len(text)} characters; the maximum is {_LONGEST}")
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        raise ValueError(_NOT_A_URL) from None
    bracketed = re.fullmatch(r"([^\[\]]*@)?(\[[^\[\]]*:[^\[\]]*\](:\d*)?|[^\[\]]*)", parts.netloc)
    if bracketed is None or port == 0 or re.search(r"[\x00-\x20\x7f\\]", text):
        raise ValueError(_NOT_A_URL)
    name = parts.hostname or ""
    if name and not (any_notation and is_address(canonical_host(name))) and (fault := host_error(name)):
        raise ValueError(fault)
    try:
        return httpx.URL(text)
    except httpx.InvalidURL:
        raise ValueError(_not_a_name(name) if not name.isascii() else _NOT_A_URL) from None


def _host_too_long(url: httpx.URL) -> str | None:
    name = url.raw_host.decode("ascii")
    length = len(name.removesuffix("."))
    return f"the host has {length} characters; the maximum is {_LONGEST_NAME}" if length > _LONGEST_NAME else None


def _not_a_name(name: str) -> str:
    """Return the error for a name that IDNA 2008 refuses, with the ASCII form by IDNA 2003 if that is a valid name."""
    try:
        ascii_name = name.encode("idna").decode("ascii")
    except UnicodeError:
        ascii_name = name
    advice = f"; write {ascii_name}" if ascii_name != name and host_error(ascii_name) is None else ""
    return f"{name} is not a valid host name{advice}"
