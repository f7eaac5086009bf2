"""Checks what a tenant enters for an endpoint. Each function raises InvalidFieldError, which repeats no credential."""

from collections.abc import Mapping

from relay.config.url import host, normalized, webhook
from relay.errors import InvalidFieldError
from relay.model.endpoints import EndpointPolicy
from relay.model.filter import Filter
from relay.rules.access.egress import is_address, refusal
from relay.rules.matching.filter_syntax import parse_filter
from relay.rules.requests.headers import header_fault
from relay.rules.requests.signing import endpoint_key
from relay.text.escaping import printable_json
from relay.text.json_text import read_json

# outbox.check_endpoint has the same two sizes, but measures headers as JSON text, and does not count them.
LONGEST_URL = 2_048
MOST_HEADER_BYTES = 8_192
MOST_HEADERS = 20


def checked_url(text: str, policy: EndpointPolicy) -> str:
    """Return the URL in the form in which it is stored.

    A host name is not resolved, since its answer can change: the sender checks the address of every connection.
    """
    if len(text) > LONGEST_URL:
        raise InvalidFieldError("url", f"has more than {LONGEST_URL} characters")
    if not text.lower().startswith(("https://", "http://")):
        raise InvalidFieldError("url", "expected https://HOST/PATH")
    try:
        url = normalized(webhook(text))
    except ValueError as error:
        # The advice for the configuration does not apply to a tenant.
        raise InvalidFieldError("url", str(error).removesuffix(" with a secret reference")) from None
    if len(url) > LONGEST_URL:  # the stored form is checked again at each change
        raise InvalidFieldError("url", f"has more than {LONGEST_URL} characters once it is percent-encoded")
    if url.startswith("http:") and not policy.insecure_http:
        raise InvalidFieldError("url", "plain http is not allowed; use https")
    name = host(url)
    if is_address(name) and refusal(name, policy.template.egress):
        raise InvalidFieldError("url", f"{name} is an address to which webhooks may not be sent; use a public one")
    return url


def checked_headers(headers: Mapping[str, str], policy: EndpointPolicy) -> tuple[tuple[str, str], ...]:
    """Return the headers in the order in which they are sent."""
    if len(headers) > MOST_HEADERS or sum(map(len, (*headers, *headers.values()))) > MOST_HEADER_BYTES:
        raise InvalidFieldError(
            "headers", f"at most {MOST_HEADERS} are allowed, with {MOST_HEADER_BYTES} bytes in total"
        )
    taken = {
        name.lower()
        for each, _ in policy.signatures
        for name in (each.header or "", each.timestamp_header or "", *dict(each.default_headers))
    }
    for name, value in headers.items():
        if fault := header_fault(name, value):
            raise InvalidFieldError("headers", fault)
        if name.lower() in taken:
            raise InvalidFieldError("headers", f"header {name!r} would be sent twice")
        taken.add(name.lower())
    return tuple(headers.items())


def checked_secret(text: str) -> str:
    """Return a secret that is imported from another sender."""
    try:
        endpoint_key(text)
    except ValueError as error:
        raise InvalidFieldError("secret", str(error)) from None
    return text


def checked_filter(text: str, *, in_force: bool = False) -> Filter:
    """Return the filter in JSON text, whose numbers keep all their digits.

    A filter that is `in_force` was accepted when it was stored. If it repeats a key, the last value counts.
    """
    try:
        return parse_filter(read_json(text, keep_repeated=not in_force))
    except ValueError as error:
        raise InvalidFieldError("filter", str(error)) from None


def shown_filter(text: str | None) -> str:
    """Return a stored filter for its author: a valid one on one line, any other as it is, and "" for none."""
    try:
        return printable_json(checked_filter(text).text) if text else ""
    except InvalidFieldError:
        return text or ""
