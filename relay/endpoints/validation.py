"""Checks what a tenant enters for an endpoint. Each function raises InvalidFieldError, which repeats no credential."""

from collections.abc import Mapping

from relay.config.url import host, normalize_url, validate_webhook_url
from relay.errors import InvalidFieldError
from relay.model.endpoints import EndpointPolicy
from relay.model.filter import Filter
from relay.rules.access.egress import address_error, is_address
from relay.rules.matching.filter_syntax import parse_filter
from relay.rules.requests.headers import header_error
from relay.rules.requests.signing import endpoint_key
from relay.text.escaping import printable_json
from relay.text.json_text import read_json

# outbox.check_endpoint has the same two sizes, but measures headers as JSON text, and does not count them.
MAX_URL_LENGTH = 2_048
MAX_HEADER_BYTES = 8_192
MAX_HEADERS = 20


def validate_url(text: str, policy: EndpointPolicy) -> str:
    """Return the URL in the form in which it is stored.

    A host name is not resolved, since its answer can change: the sender checks the address of every connection.
    """
    if len(text) > MAX_URL_LENGTH:
        raise InvalidFieldError("url", f"has more than {MAX_URL_LENGTH} characters")
    if not text.lower().startswith(("https://", "http://")):
        raise InvalidFieldError("url", "expected https://HOST/PATH")
    try:
        url = normalize_url(validate_webhook_url(text))
    except ValueError as error:
        # The advice for the configuration does not apply to a tenant.
        raise InvalidFieldError("url", str(error).removesuffix(" with a secret reference")) from None
    if len(url) > MAX_URL_LENGTH:  # the stored form is checked again at each change
        raise InvalidFieldError("url", f"has more than {MAX_URL_LENGTH} characters once it is percent-encoded")
    if url.startswith("http:") and not policy.insecure_http:
        raise InvalidFieldError("url", "plain http is not allowed; use https")
    name = host(url)
    if is_address(name) and address_error(name, policy.template.egress):
        raise InvalidFieldError("url", f"{name} is an address to which webhooks may not be sent; use a public one")
    return url


def validate_headers(headers: Mapping[str, str], policy: EndpointPolicy) -> tuple[tuple[str, str], ...]:
    """Return the headers in the order in which they are sent."""
    if len(headers) > MAX_HEADERS or sum(map(len, (*headers, *headers.values()))) > MAX_HEADER_BYTES:
        raise InvalidFieldError("headers", f"at most {MAX_HEADERS} are allowed, with {MAX_HEADER_BYTES} bytes in total")
    taken = {
        name.lower()
        for each, _ in policy.signatures
        for name in (each.header or "", each.timestamp_header or "", *dict(each.default_headers))
    }
    for name, value in headers.items():
        if fault := header_error(name, value):
            raise InvalidFieldError("headers", fault)
        if name.lower() in taken:
            raise InvalidFieldError("headers", f"header {name!r} would be sent twice")
        taken.add(name.lower())
    return tuple(headers.items())


def validate_secret(text: str) -> str:
    """Return a secret that is imported from another sender."""
    try:
        endpoint_key(text)
    except ValueError as error:
        raise InvalidFieldError("secret", str(error)) from None
    return text


def validate_filter(text: str, *, stored: bool = False) -> Filter:
    """Return the filter in JSON text, whose numbers keep all their digits.

    A filter that is `stored` was accepted when it was stored. If it repeats a key, the last value counts.
    """
    try:
        return parse_filter(read_json(text, keep_duplicates=not stored))
    except ValueError as error:
        raise InvalidFieldError("filter", str(error)) from None


def format_filter(text: str | None) -> str:
    """Return a stored filter for its author: a valid one on one line, any other as it is, and "" for none."""
    try:
        return printable_json(validate_filter(text).text) if text else ""
    except InvalidFieldError:
        return text or ""
