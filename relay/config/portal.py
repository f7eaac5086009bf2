"""The settings of the `portal` section. See `relay.config.sections` for the other sections."""

import re
from pathlib import Path
from typing import Annotated

from pydantic import AfterValidator, Field

from relay.config.errors import KeyProblem
from relay.config.sections import Section
from relay.config.url import host, normalize_url, validate_webhook_url
from relay.config.value_types import File, Network, Number, Port, Seconds, regex_validator
from relay.model.portal import Logo, PortalPolicy
from relay.rules.access.egress import is_loopback

_MEDIA_TYPES = {
    ".svg": "image/svg+xml",
    ".png": "image/png",
    ".jpg": "image/jpeg",
    ".jpeg": "image/jpeg",
    ".webp": "image/webp",
}
_MAX_LOGO_BYTES = 262_144
_MAX_URL_LENGTH = 2_048
_RETURN_URL = re.compile(r"https?://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?([/?#][!-~]*)?")


def _validate_public_url(text: str) -> str:
    expected = "expected a URL such as https://app.example/webhooks, whose path has only A-Z a-z 0-9 . _ ~ - /"
    try:
        url = normalize_url(validate_webhook_url(text)).removesuffix("/")
    except ValueError:
        raise ValueError(expected) from None
    if not re.fullmatch(r"https?://[^/?]+(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*", url):
        raise ValueError(expected)
    if url.startswith("http:") and not is_loopback(host(url)):
        raise ValueError("plain http would expose sessions and signing secrets; use https")
    return url


def validate_return_url(text: str) -> str:
    """Returns `text` if it is a valid HTTP(S) URL to send a browser to. Raises ValueError otherwise."""
    if len(text) > _MAX_URL_LENGTH or not _RETURN_URL.fullmatch(text):
        raise ValueError(f"expected https://HOST/PATH in ASCII, with at most {_MAX_URL_LENGTH} characters")
    return text


_Ancestor = Annotated[
    str,
    regex_validator(
        r"https?://(\*\.)?[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*(:([0-9]{1,5}|\*))?",
        "an origin such as https://app.example or https://*.app.example, without a path",
    ),
]


class PortalSection(Section):
    """The self-service portal where customers manage their endpoints.

    It requires the `endpoints` section. See docs/produce/portal.md.
    """

    url: Annotated[str, AfterValidator(_validate_public_url)] | None = None
    """Public URL of the portal, such as `https://app.example/webhooks`. A reverse proxy can either forward or strip the
    path prefix. Required."""
    host: str = Field(default="127.0.0.1", min_length=1, max_length=255)
    """Address to listen on."""
    port: Port = 0
    """Dedicated port for the portal. If it is 0, replicas do not serve the portal, and you can run it separately with
    `relay portal --port`. Accepts `{env: NAME}`, like `web.port`."""
    name: str = Field(default="Webhooks", min_length=1, max_length=80)
    """Your product name, shown at the top of each page."""
    logo_file: File | None = None
    """Logo shown next to the product name. It must be an SVG, PNG, JPEG or WebP file of up to 256 KiB."""
    accent: Annotated[str, regex_validator(r"#[0-9A-Fa-f]{6}", 'a color in quotes, such as "#0f766e"')] | None = None
    """Accent color for links and buttons, such as `"#0f766e"`. The portal darkens or lightens the color if necessary to
    keep text readable."""
    frame_ancestors: tuple[_Ancestor, ...] = ()
    """Origins that are allowed to embed the portal in an iframe, such as `https://app.example`."""
    return_url: Annotated[str, AfterValidator(validate_return_url)] | None = None
    """URL in your application that customers return to when their session expires. A portal link can override it."""
    sending_addresses: tuple[Network, ...] = Field(default=(), max_length=64)
    """Outbound IP addresses or networks to display in the portal, so that customers can add them to their firewall
    allowlists. The relay cannot verify that requests come from these addresses."""
    link_s: Annotated[Seconds, Field(le=86_400)] = 300.0
    """How long an unused portal link remains valid."""
    session_s: Annotated[Seconds, Field(le=7 * 86_400)] = 3_600.0
    """How long a session lasts after the customer opens the portal link."""
    requests_per_minute: Annotated[int, Field(ge=1, le=1_000_000), Number] = 300
    """Maximum number of portal requests per tenant per minute. Each process that serves the portal enforces the limit
    separately."""

    @property
    def is_present(self) -> bool:
        """Whether the configuration sets any key in this section."""
        return bool(self.model_fields_set)


def resolve_portal(section: PortalSection, problems: list[KeyProblem]) -> PortalPolicy | None:
    """Builds the portal policy, or returns None if there is no portal. Appends logo file errors to `problems`."""
    if section.url is None:
        return None
    logo = None
    try:
        logo = _read_logo(Path(section.logo_file)) if section.logo_file else None
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or error
        problems.append(KeyProblem(("portal", "logo_file"), f"{section.logo_file}: {reason}"))
    return PortalPolicy(
        url=section.url,
        name=section.name,
        logo=logo,
        accent=section.accent,
        frame_ancestors=section.frame_ancestors,
        return_url=section.return_url,
        sending_addresses=tuple(map(_format_network, section.sending_addresses)),
        link_s=section.link_s,
        session_s=section.session_s,
        requests_per_minute=section.requests_per_minute,
    )


def _format_network(network: str) -> str:
    """Formats a network for display: a single address is shown without its /32 or /128 suffix."""
    return network.removesuffix("/128" if ":" in network else "/32")


def _read_logo(file: Path) -> Logo:
    if file.suffix.lower() not in _MEDIA_TYPES:
        raise ValueError(f"expected a name that ends in one of {', '.join(_MEDIA_TYPES)}")
    with file.open("rb") as stream:
        content = stream.read(_MAX_LOGO_BYTES + 1)
    if len(content) > _MAX_LOGO_BYTES:
        raise ValueError("is larger than 256 KiB; use a smaller image")
    return Logo(content, _MEDIA_TYPES[file.suffix.lower()])
