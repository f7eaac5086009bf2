"""`outbox_receiver.verify` accepts what the relay signs, and nothing else."""

import base64
import time
from dataclasses import replace

import pytest

import outbox_receiver as outbox
from relay.model.delivery import Job
from relay.model.destination import Destination
from relay.rules.requests.headers import build_headers
from relay.rules.requests.signing import secret_bytes
from tests.support.doc_examples.wire import JOB

SECRET = "whsec_" + base64.b64encode(b"a secret of thirty-two bytes, yes").decode()
OTHER = "whsec_" + base64.b64encode(b"another secret of thirty-two byte").decode()


def signed(job: Job = JOB, *secrets: str, age_s: int = 0) -> dict[str, str]:
    """Returns the headers of a delivery."""
    keys = tuple(map(secret_bytes, secrets or (SECRET,)))
    return dict(build_headers(job, Destination("billing", "http://x/", secrets=keys), int(time.time()) - age_s))


def test_verified_event_contains_the_jobs_fields() -> None:
    job = replace(JOB, entity_key="Zoë 100%", redrive=True, body=b"\xff")
    event = outbox.verify(signed(job), job.body, [SECRET])
    assert event == outbox.Event(JOB.idempotency_key, b"\xff", "order.paid", "Zoë 100%", 7, redrive=True)
    assert outbox.verify(signed(replace(JOB, entity_key=None)), JOB.body, [SECRET]).entity_key is None


def test_relay_test_header_marks_an_event_as_a_test() -> None:
    marked = [outbox.verify(signed() | more, JOB.body, [SECRET]).test for more in ({}, {"Relay-Test": "true"})]
    assert marked == [False, True]


def test_tenant_is_decoded() -> None:
    assert outbox.verify(signed() | {"Relay-Tenant": "Zo%C3%AB%20100%25"}, JOB.body, [SECRET]).tenant == "Zoë 100%"


def test_database_header_is_read_but_not_covered_by_the_signature() -> None:
    sent = signed(replace(JOB, database_name="north"))
    assert outbox.verify(sent, JOB.body, [SECRET]).database == "north"
    assert outbox.verify(sent | {"Relay-Database": "south"}, JOB.body, [SECRET]).database == "south"


def test_event_without_a_sequence_header_is_deduplicated_but_not_checked_for_order() -> None:
    sent = signed()
    del sent["Relay-Sequence"]
    event = outbox.verify(sent, JOB.body, [SECRET])
    assert (event.entity_key, event.sequence, event.tenant) == (JOB.entity_key, None, None)
    assert outbox.psycopg(event, drop_older=True) == outbox.psycopg(event)


def test_verification_succeeds_if_any_secret_matches_any_signature() -> None:
    assert outbox.verify(signed(), JOB.body, [OTHER, SECRET.rstrip("=")])
    assert outbox.verify(signed(JOB, OTHER, SECRET), JOB.body, [SECRET])


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"webhook-signature": "v1,bm90IHRoaXM= v1, é"}, "no secret matches"),
        ({"webhook-id": "another"}, "no secret matches"),
        ({"webhook-timestamp": "soon"}, "is not signed"),
        ({"webhook-timestamp": "9" * 19}, "outside the tolerance"),
    ],
)
def test_changed_signature_id_or_timestamp_header_is_rejected(changed: dict[str, str], why: str) -> None:
    with pytest.raises(outbox.SignatureError, match=why):
        outbox.verify({**signed(), **changed}, JOB.body, [SECRET])


def test_changed_body_wrong_secret_bad_timestamp_or_missing_headers_are_rejected() -> None:
    for sent, body, secret in (
        (signed(), JOB.body + b" ", SECRET),
        (signed(), JOB.body, OTHER),
        (signed(age_s=330), JOB.body, SECRET),
        (signed(age_s=-330), JOB.body, SECRET),
        ({}, JOB.body, SECRET),
    ):
        with pytest.raises(outbox.SignatureError):
            outbox.verify(sent, body, [secret])


@pytest.mark.parametrize("secrets", [[], [""], ["whsec_c2hvcnQ="], ["whsec_hunter2!"]])
def test_invalid_secret_raises_value_error_not_signature_error(secrets: list[str]) -> None:
    with pytest.raises(ValueError, match="secret") as error:
        outbox.verify(signed(), JOB.body, secrets)
    assert not isinstance(error.value, outbox.SignatureError)
    assert "hunter2" not in str(error.value)


def test_single_string_instead_of_a_list_of_secrets_raises_type_error() -> None:
    with pytest.raises(TypeError, match="not a single string"):
        outbox.verify(signed(), JOB.body, SECRET)
