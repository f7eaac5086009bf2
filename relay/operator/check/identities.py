"""Checks that this process gets the credentials of each destination that has a cloud identity."""

import asyncio
from collections.abc import Sequence

from relay.http.sender import Sender
from relay.model.destination import Destination, Identity
from relay.operator.check_result import CheckResult
from relay.text.counts import join_names


async def check_identities(destinations: Sequence[Destination]) -> list[CheckResult]:
    """Asks once for each identity, and sends nothing to a receiver. Equal results share a verdict."""
    first: dict[Identity, Destination] = {}
    for each in destinations:
        if isinstance(each.auth, Identity):
            first.setdefault(each.auth, each)
    async with Sender() as sender:
        found = await asyncio.gather(
            *(sender.authenticators.check_identity(each, identity) for identity, each in first.items())
        )
    faults = dict(zip(first, found, strict=True))
    names: dict[tuple[str, str | None], list[str]] = {}
    for each in destinations:
        if isinstance(each.auth, Identity):
            fault = faults[each.auth]
            names.setdefault((each.auth.cloud, fault.detail if fault else None), []).append(each.name)
    return [_verdict(cloud, why, own) for (cloud, why), own in names.items()]


def _verdict(cloud: str, why: str | None, names: list[str]) -> CheckResult:
    if why is not None:
        return CheckResult("identity", "fault", f"{join_names(names)}: {why}")
    advice = f"`relay ping {names[0]}` shows whether the receiver accepts them"
    return CheckResult("identity", "ok", f"{join_names(names)}: obtained credentials for auth.{cloud}; {advice}")
