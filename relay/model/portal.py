"""Values for the portal, the web UI in which an application's customers manage their endpoints."""

from dataclasses import dataclass, field
from typing import NamedTuple, Self
from urllib.parse import urlsplit

THEMES = ("auto", "light", "dark")


class Logo(NamedTuple):
    """An image and its media type."""

    content: bytes
    media_type: str


class Appearance(NamedTuple):
    """The display options of one portal link. They grant no access, so they are safe to carry in page URLs."""

    theme: str = "auto"
    hide_header: bool = False

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parses the format that the `text` property returns. Unknown words are ignored."""
        words = text.split("-")
        return cls(next((word for word in words if word in THEMES), "auto"), "bare" in words)

    @property
    def text(self) -> str:
        """The options as they appear in a URL, such as `dark-bare`. Empty for the defaults."""
        return "-".join(filter(None, ("" if self.theme == "auto" else self.theme, "bare" if self.hide_header else "")))

    def path_segment(self, session: str) -> str:
        """Returns the URL path segment that combines the session and these display options."""
        return f"{session}-{self.text}" if self.text else session


@dataclass(frozen=True, slots=True)
class PortalPolicy:
    """The `portal` configuration section as plain values. `url` is normalized and has no trailing slash."""

    url: str
    name: str
    logo: Logo | None = field(repr=False)
    accent: str | None
    frame_ancestors: tuple[str, ...]
    return_url: str | None
    link_s: float
    session_s: float
    requests_per_minute: int
    sending_addresses: tuple[str, ...] = ()

    @property
    def base(self) -> str:
        """The path prefix of all portal URLs. Empty if the portal is served at the root of a host."""
        return urlsplit(self.url).path

    @property
    def origin(self) -> str:
        """The `Origin` header that browsers send from a portal page."""
        return self.url.removesuffix(self.base)
