"""The section `endpoints` of a test's relay, and the URLs at which the plugin receives for tenants."""

from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

from relay.config.endpoints.section import EndpointsSection
from relay.errors import RelayError

#: The topics of the catalogue, or keys of the section `endpoints`. If it is empty, there are no endpoints.
Endpoints = Sequence[str] | Mapping[str, Any]

KEY_VARIABLE = "OUTBOX_TEST_KEY"
#: The same in all test processes, because the replica of any of them may encrypt an endpoint, or deliver to it.
KEY = "00" * 32
#: No destination's name begins with an underscore, so no configured destination has a path that begins like this.
TENANT_PATH_PREFIX = "/_tenants/"


def build_endpoints_section(endpoints: Endpoints) -> dict[str, Any]:
    """Returns the section, or an empty one. It allows only this machine, so that no test reaches a customer."""
    if isinstance(endpoints, str):
        raise RelayError("outbox_endpoints: expected a list of topics, not a string")
    if not endpoints:
        return {}
    stated: dict[str, Any] = dict(endpoints) if isinstance(endpoints, Mapping) else {"topics": endpoints}
    topics = stated.get("topics", {})
    return {
        "retry": {"base_s": 0.1, "cap_s": 1},
        "probe_cap_s": 1,
        "max_per_tenant": EndpointsSection().max_per_tenant,
        **stated,
        "topics": topics if isinstance(topics, Mapping) else {name: {} for name in topics},
        "keys": [{"env": KEY_VARIABLE}],
        "egress": ["127.0.0.0/8", "::1/128"],
        "insecure_http": True,
    }


def tenant_path(tenant: str) -> str:
    """Returns the path of a tenant's endpoints."""
    return f"{TENANT_PATH_PREFIX}{quote(tenant, safe='')}/hooks"
