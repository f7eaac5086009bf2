"""Which of an endpoint's secrets sign a custom HMAC header during a secret rotation."""

import hmac

import pytest

from relay.endpoints.destination import to_destination
from relay.model.endpoints import Credentials, SigningSecret
from relay.rules.requests.signing import hmac_headers
from tests.support.endpoints.policy import policy
from tests.support.installation import SECRET
from tests.unit.endpoints.stored import stored_endpoint

NEW = "whsec_" + "REVG" * 8


@pytest.mark.parametrize(("separator", "signing"), [(",", [NEW, SECRET]), (None, [SECRET])])
def test_custom_signature_header_uses_old_and_new_secrets_only_if_a_separator_is_configured(separator, signing) -> None:
    credentials = Credentials("https://acme.invalid/", (), (SigningSecret(NEW), SigningSecret(SECRET, 1.0)))
    rules = policy(signatures=[{"header": "X-Signature", "separator": separator}])
    [signature] = to_destination(stored_endpoint(), credentials, None, rules, 0.0).signatures
    expected = ",".join(hmac.digest(each.encode(), b"{}", "sha256").hex() for each in signing)
    assert list(hmac_headers(signature, "key", 0, b"{}")) == [("X-Signature", expected)]
