"""Minimal configuration snippets into which a test inserts the setting under test."""

import json

from relay.model.endpoints import EndpointPolicy
from tests.support.config_loading import Load
from tests.support.endpoints.installation import KEY

HEAD = "destinations:\n  chat:\n    url: https://chat.example/\n    signed: false\n    requests:\n      a.*:\n"


def entry(*lines):
    return HEAD + "".join(f"        {line}\n" for line in lines)


MINIMAL_ENDPOINTS = {"keys": [{"env": "KEY"}], "topics": {"order.paid": {}}}


def load_policy(loaded: Load, section: dict[str, object], key: str = KEY, **groups: object) -> EndpointPolicy:
    """Loads a minimal `endpoints` section with the keys of `section` added, and returns its policy."""
    policy = loaded(json.dumps({"endpoints": MINIMAL_ENDPOINTS | section, **groups}), KEY=key).resolved_endpoints()
    assert policy is not None
    return policy
