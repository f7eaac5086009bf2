"""Validates URLs with the same parser as the HTTP sender (httpx), so that every accepted URL is usable for requests."""

import re
from urllib.parse import urlsplit

from relay.config.url_parts import UrlParts, split_url
from relay.rules.access.egress import canonical_host, host_error, is_address

_MAX_URL_LENGTH = 65_536  # httpx's limit
_MAX_HOST_LENGTH = 253  # the DNS limit (RFC 1035, section 2.3.4) for a name in dotted notation
_NOT_A_URL = "not a URL (invalid port or host, or contains a space, backslash or control character)"
_NOT_A_PROXY = (
    "not a proxy URL: expected http://HOST:PORT; percent-encode characters of a password that are not letters or digits"
)


def validate_webhook_url(text: str) -> str:
    """Returns `text` if it is a valid webhook URL. Otherwise raise ValueError with a suggested fix."""
    url = _parse_url(text)
    if url.scheme not in {"http", "https"}:
        raise ValueError(f"scheme {url.scheme!r} is not supported: write https://…")
    if not url.host:
        raise ValueError("has no host: write https://HOST/PATH")
    if error := _host_length_error(url):
        raise ValueError(error)
    if "@" in urlsplit(text).netloc:
        raise ValueError("contains a user or password; use a header with a secret reference")
    if "#" in text:
        raise ValueError("has a fragment (#…), which is never sent; remove it")
    if not text.partition("://")[2].partition("/")[2].isascii():
        raise ValueError("path and query must be ASCII; percent-encode the rest")
    return text


def validate_wake_url(text: str) -> str:
    """Returns the replicas' base URL, without any trailing `/wake`. Raises ValueError if the URL is invalid."""
    if "?" in validate_webhook_url(text):
        raise ValueError("has a query; write only the address of web.port, such as http://relay:8080")
    address = split_url(text)
    return address.base + address.path_and_query.rstrip("/").removesuffix("/wake")


def validate_trace_url(text: str) -> str:
    """Returns `text` if it is a valid URL template for a trace viewer. Raises ValueError otherwise."""
    advice = "write an address such as https://jaeger.example.com/trace/{trace_id}"
    url = _parse_url(text)
    if url.scheme not in {"http", "https"} or not url.host:
        raise ValueError(f"does not begin with http://HOST or https://HOST; {advice}")
    if url.has_userinfo:
        raise ValueError("contains a user or password, which the dashboard would show; remove it")
    if "{trace_id}" not in text:
        raise ValueError(f"has no {{trace_id}}; {advice}")
    return text


def validate_proxy_url(text: str) -> str:
    """Returns `text` if it is a valid proxy URL. Otherwise raise ValueError, without quoting the URL.

    An "@" after a "/", "?" or "#" is rejected: it means that the password is not percent-encoded, so part of the
    credentials would be parsed as the host. Any other path is ignored.
    """
    try:
        url = _parse_url(text, any_notation=True)
    except ValueError:
        raise ValueError(_NOT_A_PROXY) from None
    unencoded = text.count("@") != urlsplit(text).netloc.count("@")
    if url.scheme not in {"http", "https"} or not url.host or _host_length_error(url) or unencoded:
        raise ValueError(_NOT_A_PROXY)
    return text


def normalize_url(url: str) -> str:
    """Normalizes a valid URL to the form used in requests: ASCII only, no default port, and a path of at least "/"."""
    parsed = split_url(url)
    return parsed.base + parsed.path_and_query


def host(url: str) -> str:
    """Returns the host of a URL: a name in ASCII, or an address without brackets."""
    return split_url(url).host


def origin(url: str) -> tuple[str, str, int]:
    """Returns scheme, host and port (RFC 6454), with the scheme's default port if the URL has none."""
    parsed = split_url(url)
    return parsed.scheme, parsed.host, parsed.port or (443 if parsed.scheme == "https" else 80)


def _parse_url(text: str, *, any_notation: bool = False) -> UrlParts:
    """Parses a URL, or raises ValueError. If `any_notation` is true, allows nonstandard IP notations such as `127.1`.

    Both `urlsplit` and httpx parse the URL, because only `urlsplit` validates ports and brackets. Control characters
    are rejected explicitly, because both parsers ignore or accept some of them.
    """
    if len(text) > _MAX_URL_LENGTH:
        raise ValueError(f"has {len(text)} characters; the maximum is {_MAX_URL_LENGTH}")
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        raise ValueError(_NOT_A_URL) from None
    bracketed = re.fullmatch(r"([^\[\]]*@)?(\[[^\[\]]*:[^\[\]]*\](:\d*)?|[^\[\]]*)", parts.netloc)
    if bracketed is None or port == 0 or re.search(r"[\x00-\x20\x7f\\]", text):
        raise ValueError(_NOT_A_URL)
    name = parts.hostname or ""
    if name and not (any_notation and is_address(canonical_host(name))) and (error := host_error(name)):
        raise ValueError(error)
    try:
        return split_url(text)
    except ValueError:
        raise ValueError(_NOT_A_URL if name.isascii() else f"{name} is not a valid host name") from None


def _host_length_error(url: UrlParts) -> str | None:
    length = len(url.host.removesuffix("."))
    return f"the host has {length} characters; the maximum is {_MAX_HOST_LENGTH}" if length > _MAX_HOST_LENGTH else None
