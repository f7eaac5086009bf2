"""Runs `relay` with the fast claim disabled, so that a benchmark can show what the fast claim gains."""

from unittest import mock

from relay.__main__ import main
from relay.engine.claim.policy import ClaimPolicy


def _never(_policy: ClaimPolicy, _candidates: object) -> None:
    """Plans no fast claim. A mock would add its own CPU time to every claim."""


if __name__ == "__main__":
    # Unlike an assignment, `patch.object` fails if the method has been renamed.
    with mock.patch.object(ClaimPolicy, "_plan_fast", _never):
        main()
