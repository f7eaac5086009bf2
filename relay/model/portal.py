"""Values of the portal, in which the customers of an application look after their endpoints."""

from dataclasses import dataclass, field
from typing import NamedTuple, Self
from urllib.parse import urlsplit

THEMES = ("auto", "light", "dark")


class Logo(NamedTuple):
    """An image and its media type."""

    content: bytes
    media_type: str


class Appearance(NamedTuple):
    """How the application wants the pages of one link to look. It grants nothing, so it travels in their URLs."""

    theme: str = "auto"
    hide_header: bool = False

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parses the form that the property `text` returns. Unknown words are ignored."""
        words = text.split("-")
        return cls(next((each for each in words if each in THEMES), "auto"), "bare" in words)

    @property
    def text(self) -> str:
        """The look for a URL, such as `dark-bare`; empty for the default."""
        return "-".join(filter(None, ("" if self.theme == "auto" else self.theme, "bare" if self.hide_header else "")))

    def path_segment(self, session: str) -> str:
        """Returns the part of the path that names a session with this look."""
        return f"{session}-{self.text}" if self.text else session


@dataclass(frozen=True, slots=True)
class PortalPolicy:
    """The section `portal` as plain values. `url` is as browsers write it, without a slash at its end."""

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
        """The path that begins every link of a page; empty at the root of a host."""
        return urlsplit(self.url).path

    @property
    def origin(self) -> str:
        """What browsers send as `Origin` from a page of the portal."""
        return self.url.removesuffix(self.base)
