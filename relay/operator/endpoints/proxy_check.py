"""The part of `relay check` that tests the outbound proxy (`endpoints.proxy`) from this machine."""

from typing import Literal

from relay.config import Settings
from relay.errors import ConfigError
from relay.http.endpoints.proxied_sender import ProxiedSender
from relay.operator.check_result import CheckResult
from relay.rules.connection_budget import MAX_CONNECTIONS


async def check_proxy(settings: Settings) -> list[CheckResult]:
    """Tests `endpoints.proxy`, if it is configured.

    Only rejected credentials are an error. Other failures are warnings, because the network policy that allows access
    to the proxy may not be deployed yet.
    """
    try:
        policy = settings.resolved_endpoints()
    except ConfigError:  # already reported by the configuration check
        return []
    if policy is None or policy.proxy is None:
        return []
    async with ProxiedSender(MAX_CONNECTIONS, policy.proxy, policy.template, lambda _: None) as sender:
        error = await sender.test()
    if error is not None:
        level: Literal["fault", "warning"] = "fault" if error.cause == "credentials" else "warning"
        return [
            CheckResult(
                "proxy", level, f"from this machine, endpoints.proxy does not work: {error.why}; {error.remedy}"
            )
        ]
    egress_note = (
        "only the proxy checks resolved addresses" if policy.proxy.enforces_egress else "the relay checks addresses"
    )
    return [CheckResult("proxy", "ok", f"endpoints.proxy_test_url is reachable through endpoints.proxy; {egress_note}")]
