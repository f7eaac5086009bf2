"""Tests the proxy of the endpoints from this machine."""

from typing import Literal

from relay.config import Settings
from relay.errors import ConfigError
from relay.http.endpoints.proxied_sender import ProxiedSender
from relay.operator.check_result import CheckResult
from relay.rules.connection_budget import MAX_CONNECTIONS


async def check_proxy(settings: Settings) -> list[CheckResult]:
    """Tests the proxy of the endpoints, if there is one.

    Only refused credentials are a fault, because the network policy that lets replicas reach the proxy may arrive with
    the deployment.
    """
    try:
        policy = settings.resolved_endpoints()
    except ConfigError:  # already reported as a fault of the configuration
        return []
    if policy is None or policy.proxy is None:
        return []
    async with ProxiedSender(MAX_CONNECTIONS, policy.proxy, policy.template, lambda _: None) as sender:
        fault = await sender.test()
    if fault is not None:
        level: Literal["fault", "warning"] = "fault" if fault.cause == "credentials" else "warning"
        return [
            CheckResult(
                "proxy", level, f"from this machine, endpoints.proxy does not work: {fault.why}; {fault.remedy}"
            )
        ]
    checker = (
        "only the proxy checks resolved addresses" if policy.proxy.enforces_egress else "the relay checks addresses"
    )
    return [CheckResult("proxy", "ok", f"endpoints.proxy_test_url is reachable through endpoints.proxy; {checker}")]
