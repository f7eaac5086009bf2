"""Configures an installation with customer endpoints whose receivers listen on the loopback address."""

import base64
from collections.abc import Mapping

from tests.support.installation import Installation

KEY = base64.b64encode(bytes(range(32))).decode()
OTHER_KEY = base64.b64encode(bytes(range(32, 64))).decode()

SECTION = {
    "keys": [{"env": "ENDPOINT_KEY"}],
    "topics": {
        "order.paid": {"description": "An order was paid.", "example": {"order_id": 42}},
        "order.shipped": {"description": "An order was shipped."},
        "invoice.sent": {},
    },
    "egress": ["127.0.0.0/8"],
    "insecure_http": True,
    "deadline_s": 60,
    "retry": {"base_s": 0.05, "factor": 2, "cap_s": 0.2},
    "probe_cap_s": 1,
}


async def enable(
    installation: Installation,
    section: Mapping[str, object] = {},
    destinations: Mapping[str, Mapping[str, object]] = {},
    **groups: Mapping[str, object],
) -> None:
    """Configures `endpoints` as `SECTION` overridden by `section`, and runs `relay migrate` and `relay sync`."""
    installation.environment |= {"ENDPOINT_KEY": KEY, "OTHER_KEY": OTHER_KEY}
    installation.configure(destinations, endpoints={**SECTION, **section}, **groups)
    for command in ("migrate", "sync"):
        done = await installation.command(command)
        assert done.code == 0, done.error
