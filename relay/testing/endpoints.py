"""Builds the test relay's `endpoints` configuration, and the URL paths at which tenants' requests are received."""

from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

from relay.config.endpoints.section import EndpointsSection
from relay.errors import RelayError

#: A list of the topics that endpoints can subscribe to, or a mapping of `endpoints` settings. An empty value disables
#: endpoints.
Endpoints = Sequence[str] | Mapping[str, Any]

KEY_VARIABLE = "OUTBOX_TEST_KEY"
#: The encryption key for endpoint secrets. All test processes use the same key, because one process's relay may encrypt
#: a secret that another must decrypt.
KEY = "00" * 32
#: Destination names cannot start with an underscore, so this prefix cannot collide with a destination's path.
TENANT_PATH_PREFIX = "/_tenants/"


def build_endpoints_section(endpoints: Endpoints) -> dict[str, Any]:
    """Returns the `endpoints` configuration section, or an empty dict if endpoints are disabled.

    Egress is restricted to loopback addresses, so that a test cannot send requests to a real customer.
    """
    if isinstance(endpoints, str):
        raise RelayError("outbox_endpoints: expected a list of topics, not a string")
    if not endpoints:
        return {}
    overrides: dict[str, Any] = dict(endpoints) if isinstance(endpoints, Mapping) else {"topics": endpoints}
    topics = overrides.get("topics", {})
    return {
        "retry": {"base_s": 0.1, "cap_s": 1},
        "probe_cap_s": 1,
        "max_per_tenant": EndpointsSection().max_per_tenant,
        **overrides,
        "topics": {name: _without_schema(topics[name]) if isinstance(topics, Mapping) else {} for name in topics},
        "keys": [{"env": KEY_VARIABLE}],
        "egress": ["127.0.0.0/8", "::1/128"],
        "insecure_http": True,
    }


def _without_schema(entry: Any) -> Any:
    """Only the test process uses a schema, which may contain a Path or exceed a configuration file's limits."""
    return {key: value for key, value in entry.items() if key != "schema"} if isinstance(entry, Mapping) else entry


def tenant_path(tenant: str) -> str:
    """Returns the URL path at which the test receiver accepts requests for a tenant's endpoints."""
    return f"{TENANT_PATH_PREFIX}{quote(tenant, safe='')}/hooks"
