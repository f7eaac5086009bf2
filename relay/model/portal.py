"""Values of the portal, in which the customers of an application look after their endpoints."""

from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import urlsplit


class Logo(NamedTuple):
    """An image and its media type."""

    content: bytes
    media_type: str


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

    @property
    def base(self) -> str:
        """The path that begins every link of a page; empty at the root of a host."""
        return urlsplit(self.url).path

    @property
    def origin(self) -> str:
        """What browsers send as `Origin` from a page of the portal."""
        return self.url.removesuffix(self.base)
