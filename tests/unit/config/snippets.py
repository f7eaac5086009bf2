"""The smallest configurations around the setting that a test is about."""

import json

from relay.model.endpoints import EndpointPolicy
from tests.support.endpoints.installation import KEY
from tests.support.loading import Load

HEAD = "destinations:\n  chat:\n    url: https://chat.example/\n    signed: false\n    requests:\n      a.*:\n"


def entry(*lines):
    return HEAD + "".join(f"        {line}\n" for line in lines)


SMALLEST = {"keys": [{"env": "KEY"}], "topics": {"order.paid": {}}}


def policy_of(loaded: Load, section: dict[str, object], key: str = KEY, **groups: object) -> EndpointPolicy:
    """Returns the policy of the smallest section with these keys."""
    policy = loaded(json.dumps({"endpoints": SMALLEST | section, **groups}), KEY=key).resolved_endpoints()
    assert policy is not None
    return policy
