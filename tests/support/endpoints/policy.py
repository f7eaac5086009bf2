"""The tests' `endpoints` configuration section, resolved to an `EndpointPolicy`."""

import base64
import dataclasses

from relay.config.endpoints.section import EndpointsSection
from relay.config.resolve import resolve_endpoints
from relay.model.endpoints import EndpointPolicy
from tests.support.endpoints.installation import KEY, OTHER_KEY, SECTION

KEY_BYTES, OTHER_KEY_BYTES = base64.b64decode(KEY), base64.b64decode(OTHER_KEY)


def policy(**settings: object) -> EndpointPolicy:
    """Returns the tests' endpoint policy, with `settings` overriding keys of the `endpoints` section."""
    section = EndpointsSection.model_validate({**SECTION, **settings, "keys": []})
    return dataclasses.replace(resolve_endpoints(section, []), keys=(KEY_BYTES,))


POLICY = policy()
