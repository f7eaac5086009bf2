"""Checks that this process can obtain credentials for each destination that uses a cloud identity."""

import asyncio
from collections.abc import Sequence

from relay.http.sender import Sender
from relay.model.destination import Destination, Identity
from relay.operator.check_result import CheckResult
from relay.text.counts import join_names


async def check_identities(destinations: Sequence[Destination]) -> list[CheckResult]:
    """Requests credentials once per identity, without contacting any receiver.

    Destinations with the same cloud provider and outcome are combined into one check result.
    """
    first_by_identity: dict[Identity, Destination] = {}
    for destination in destinations:
        if isinstance(destination.auth, Identity):
            first_by_identity.setdefault(destination.auth, destination)
    async with Sender() as sender:
        outcomes = await asyncio.gather(
            *(
                sender.authenticators.check_identity(destination, identity)
                for identity, destination in first_by_identity.items()
            )
        )
    errors = dict(zip(first_by_identity, outcomes, strict=True))
    names: dict[tuple[str, str | None], list[str]] = {}
    for destination in destinations:
        if isinstance(destination.auth, Identity):
            error = errors[destination.auth]
            names.setdefault((destination.auth.cloud, error.detail if error else None), []).append(destination.name)
    return [_identity_result(cloud, detail, group) for (cloud, detail), group in names.items()]


def _identity_result(cloud: str, detail: str | None, names: list[str]) -> CheckResult:
    if detail is not None:
        return CheckResult("identity", "fault", f"{join_names(names)}: {detail}")
    advice = f"`relay ping {names[0]}` shows whether the receiver accepts them"
    return CheckResult("identity", "ok", f"{join_names(names)}: obtained credentials for auth.{cloud}; {advice}")
