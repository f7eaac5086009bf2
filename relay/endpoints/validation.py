"""Validates a tenant's endpoint settings. Raises InvalidFieldError, whose message never contains a credential."""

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

# The SQL function outbox.check_endpoint also enforces MAX_URL_LENGTH and MAX_HEADER_BYTES, but measures the headers as
# JSON text. It does not limit the number of headers.
MAX_URL_LENGTH = 2_048
MAX_HEADER_BYTES = 8_192
MAX_HEADERS = 20


def validate_url(text: str, policy: EndpointPolicy) -> str:
    """Validate a webhook URL and return its normalized form.

    Host names are not resolved here, because DNS records can change. The sender checks the address of every connection.
    """
    if len(text) > MAX_URL_LENGTH:
        raise InvalidFieldError("url", f"has more than {MAX_URL_LENGTH} characters")
    if not text.lower().startswith(("https://", "http://")):
        raise InvalidFieldError("url", "expected https://HOST/PATH")
    try:
        url = normalize_url(validate_webhook_url(text))
    except ValueError as error:
        # Strip the advice about secret references, which applies only to the configuration file.
        raise InvalidFieldError("url", str(error).removesuffix(" with a secret reference")) from None
    if len(url) > MAX_URL_LENGTH:  # the normalized URL must pass too, because later changes revalidate it
        raise InvalidFieldError("url", f"has more than {MAX_URL_LENGTH} characters once it is percent-encoded")
    if url.startswith("http:") and not policy.insecure_http:
        raise InvalidFieldError("url", "plain http is not allowed; use https")
    name = host(url)
    if is_address(name) and address_error(name, policy.template.egress):
        raise InvalidFieldError("url", f"{name} is an address to which webhooks may not be sent; use a public one")
    return url


def validate_headers(headers: Mapping[str, str], policy: EndpointPolicy) -> tuple[tuple[str, str], ...]:
    """Validate custom headers and return them in the order in which they are sent."""
    if len(headers) > MAX_HEADERS or sum(map(len, (*headers, *headers.values()))) > MAX_HEADER_BYTES:
        raise InvalidFieldError("headers", f"at most {MAX_HEADERS} are allowed, with {MAX_HEADER_BYTES} bytes in total")
    used_names = {
        name.lower()
        for signature, _ in policy.signatures
        for name in (signature.header or "", signature.timestamp_header or "", *dict(signature.default_headers))
    }
    for name, value in headers.items():
        if error := header_error(name, value):
            raise InvalidFieldError("headers", error)
        if name.lower() in used_names:
            raise InvalidFieldError("headers", f"header {name!r} would be sent twice")
        used_names.add(name.lower())
    return tuple(headers.items())


def validate_secret(text: str) -> str:
    """Validate and return a signing secret that is imported from another webhook sender."""
    try:
        endpoint_key(text)
    except ValueError as error:
        raise InvalidFieldError("secret", str(error)) from None
    return text


def validate_filter(text: str, *, stored: bool = False) -> Filter:
    """Parse and validate a filter given as JSON text. Numbers keep their full precision.

    Pass `stored` for a filter that was already accepted and saved. Duplicate keys are then allowed, and the last wins.
    """
    try:
        return parse_filter(read_json(text, keep_duplicates=not stored))
    except ValueError as error:
        raise InvalidFieldError("filter", str(error)) from None


def format_filter(text: str | None) -> str:
    """Format a stored filter for display: on one line if valid, unchanged if invalid, and "" if there is none."""
    try:
        return printable_json(validate_filter(text).text) if text else ""
    except InvalidFieldError:
        return text or ""
