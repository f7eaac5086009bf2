"""The HTTP headers of a delivery request, and the validation of custom headers and trace context."""

import base64
import re
import time
from dataclasses import replace
from typing import get_args
from urllib.parse import unquote

import pytest
from hypothesis import given
from hypothesis import strategies as st
from standardwebhooks.webhooks import Webhook

from relay import __version__
from relay.model.delivery import Job
from relay.model.destination import Destination, EndpointContext, RevealOption
from relay.rules.requests.headers import (
    RESERVED_HEADERS,
    RESERVED_PREFIXES,
    build_headers,
    header_error,
    valid_traceparent,
    valid_tracestate,
)
from relay.rules.requests.signing import signature
from tests.support.repository import ROOT

TRACEPARENT = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
JOB = Job(
    id=7,
    destination="shop",
    topic="order.paid",
    entity_key=None,
    idempotency_key="5b6c",
    content_type="application/json",
    body=b"{}",
    headers={},
    attempts=3,
    claims=4,
)
SHOP = Destination("shop", "https://shop.test/")
SIGNED = replace(SHOP, secrets=(b"o" * 24, b"n" * 24))


def sent(job: Job, destination: Destination = SHOP) -> dict[str, str]:
    """Returns the request headers by lowercase name, and checks that no name is sent twice."""
    pairs = build_headers(job, destination, 1_700_000_000)
    named = {name.lower(): value for name, value in pairs}
    assert len(named) == len(pairs)
    return named


def test_minimal_job_is_sent_with_only_the_standard_headers() -> None:
    assert build_headers(JOB, SHOP, 1_700_000_000) == [
        ("Content-Type", "application/json"),
        ("User-Agent", f"outbox-relay/{__version__}"),
        ("Idempotency-Key", "5b6c"),
        ("Relay-Topic", "order.paid"),
        ("Relay-Sequence", "7"),
        ("Relay-Attempt", "3"),
        ("Accept", "*/*"),
    ]


def test_destination_or_job_can_override_the_accept_header() -> None:
    assert sent(JOB, replace(SHOP, headers=(("accept", "text/xml"),)))["accept"] == "text/xml"
    assert sent(replace(JOB, headers={"ACCEPT": "text/csv"}))["accept"] == "text/csv"
    assert sent(replace(JOB, headers={"X-Other": "1"}))["accept"] == "*/*"


def test_all_headers_set_by_the_relay_are_reserved_except_accept() -> None:
    job = replace(JOB, entity_key="e", traceparent=TRACEPARENT, tracestate="a=b", redrive=True, database_name="d")
    assert set(sent(job, SIGNED)) - RESERVED_HEADERS == {"accept"}


def test_structured_idempotency_key_is_a_quoted_string() -> None:
    destination = replace(SHOP, key_form="structured")
    assert sent(JOB, destination)["idempotency-key"] == '"5b6c"'
    assert sent(replace(JOB, idempotency_key='a"b\\c'), destination)["idempotency-key"] == '"a\\"b\\\\c"'


def test_key_suffix_is_part_of_idempotency_key_and_webhook_id() -> None:
    named = sent(JOB, replace(SIGNED, key_suffix="eu"))
    assert named["idempotency-key"] == named["webhook-id"] == "5b6c-eu"
    assert named["webhook-signature"] == signature(SIGNED.secrets, "5b6c-eu", 1_700_000_000, b"{}")


def test_database_name_adds_a_relay_database_header_and_changes_no_other_header() -> None:
    assert sent(replace(JOB, database_name="north"), SIGNED) == {**sent(JOB, SIGNED), "relay-database": "north"}


def test_database_name_is_never_sent_to_an_endpoint() -> None:
    endpoint = replace(SIGNED, endpoint_context=EndpointContext("acme", 1, reveal=frozenset(get_args(RevealOption))))
    assert sent(replace(JOB, database_name="north"), endpoint) == sent(JOB, endpoint)


def test_database_placeholder_in_key_suffix_is_expanded_and_signed() -> None:
    job = replace(JOB, idempotency_key="a{database}", database_name="north")
    named = sent(job, replace(SIGNED, key_suffix="eu-{database}"))
    assert named["idempotency-key"] == named["webhook-id"] == "a{database}-eu-north"
    assert named["webhook-signature"] == signature(SIGNED.secrets, "a{database}-eu-north", 1_700_000_000, b"{}")


def test_signature_uses_the_timestamp_of_the_attempt() -> None:
    named = sent(JOB, SIGNED)
    assert named["webhook-timestamp"] == "1700000000"
    assert named["webhook-signature"] == signature(SIGNED.secrets, "5b6c", 1_700_000_000, b"{}")


def test_destination_without_secrets_has_no_webhook_headers() -> None:
    assert not [name for name in sent(JOB) if name.startswith("webhook-")]


def test_standard_webhooks_library_verifies_the_signed_headers() -> None:
    pairs = build_headers(JOB, replace(SIGNED, key_suffix="eu"), int(time.time()))
    for secret in (b"o" * 24, b"n" * 24):
        assert Webhook("whsec_" + base64.b64encode(secret).decode()).verify(JOB.body, dict(pairs)) == {}


def test_producers_trace_context_is_passed_on() -> None:
    named = sent(replace(JOB, traceparent=TRACEPARENT, tracestate="congo=t61rcWkgMzE"))
    assert (named["traceparent"], named["tracestate"]) == (TRACEPARENT, "congo=t61rcWkgMzE")


def test_invalid_traceparent_is_dropped_with_its_tracestate() -> None:
    named = sent(replace(JOB, traceparent="00-nonsense", tracestate="congo=t61rcWkgMzE"))
    assert not {"traceparent", "tracestate"} & set(named)


def test_invalid_tracestate_is_dropped_but_the_traceparent_is_kept() -> None:
    named = sent(replace(JOB, traceparent=TRACEPARENT, tracestate="a=b\r\nX: y"))
    assert "traceparent" in named
    assert "tracestate" not in named


@pytest.mark.parametrize(
    "text",
    [
        TRACEPARENT,
        "00-" + "a" * 32 + "-" + "b" * 16 + "-00",
        "01-" + "a" * 32 + "-" + "b" * 16 + "-00",
        "cc-" + "a" * 32 + "-" + "b" * 16 + "-00-what-the-future-brings",
    ],
)
def test_traceparent_that_follows_the_w3c_specification_is_valid(text: str) -> None:
    assert valid_traceparent(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "ff" + TRACEPARENT[2:],
        TRACEPARENT.upper(),
        TRACEPARENT + "-",
        TRACEPARENT + "-00",
        TRACEPARENT + "\n",
        " " + TRACEPARENT,
        TRACEPARENT[:-1],
        "01" + TRACEPARENT[2:] + "x",
        "01" + TRACEPARENT[2:] + "-\r\n",
        "00-" + "0" * 32 + "-" + "b" * 16 + "-00",
        "00-" + "a" * 32 + "-" + "0" * 16 + "-00",
        "00-" + "٣" * 32 + "-" + "b" * 16 + "-00",
    ],
)
def test_malformed_traceparent_is_invalid(text: str) -> None:
    assert not valid_traceparent(text)


@pytest.mark.parametrize(
    "text", ["a=b", "a=b,c=d", "a=b , \tc=d", "a=b,,", "tenant@vendor=x", "0a/b*c-d_e= x y", "a=" + "v" * 256]
)
def test_tracestate_that_follows_the_w3c_specification_is_valid(text: str) -> None:
    assert valid_tracestate(text)


@pytest.mark.parametrize(
    "text",
    ["", ",", "a", "=b", "a=", "A=b", "a=b=c", "a=b,a=c", "a=é", "a=b\r\n", "a=" + "v" * 257],
)
def test_malformed_tracestate_is_invalid(text: str) -> None:
    assert not valid_tracestate(text)


def test_tracestate_has_at_most_32_members() -> None:
    members = [f"k{i}=v" for i in range(33)]
    assert valid_tracestate(",".join(members[:32]))
    assert not valid_tracestate(",".join(members))


def test_entity_key_of_visible_ascii_is_sent_unchanged() -> None:
    assert sent(replace(JOB, entity_key="order-42/eu?x=&#"))["relay-entity-key"] == "order-42/eu?x=&#"


def test_entity_key_with_non_ascii_space_or_percent_is_percent_encoded() -> None:
    assert sent(replace(JOB, entity_key="Köln 50%"))["relay-entity-key"] == "K%C3%B6ln%2050%25"


@given(st.text(), st.text())
def test_percent_decoding_restores_topic_and_entity_key(topic: str, entity_key: str) -> None:
    named = sent(replace(JOB, topic=topic, entity_key=entity_key))
    assert unquote(named["relay-topic"]) == topic
    assert unquote(named["relay-entity-key"]) == entity_key


def test_redriven_job_has_the_relay_redrive_header() -> None:
    assert sent(replace(JOB, redrive=True))["relay-redrive"] == "true"


def test_custom_headers_of_the_destination_and_the_job_are_sent() -> None:
    destination = replace(SHOP, headers=(("Authorization", "Bearer s"), ("X-Team", "")))
    pairs = build_headers(replace(JOB, headers={"X-Tenant": "a\tb c"}), destination, 0)
    assert pairs[-3:] == [("Authorization", "Bearer s"), ("X-Team", ""), ("X-Tenant", "a\tb c")]


def test_job_header_cannot_override_a_destination_header() -> None:
    destination = replace(SHOP, headers=(("Authorization", "Bearer operator"),))
    named = sent(replace(JOB, headers={"authorization": "Bearer producer", "x-a": "b"}), destination)
    assert (named["authorization"], named["x-a"]) == ("Bearer operator", "b")


@pytest.mark.parametrize("name", ["Host", "content-length", "Idempotency-Key", "Webhook-Id", "Relay-Later", "TE"])
def test_reserved_header_in_a_job_is_an_error(name: str) -> None:
    with pytest.raises(ValueError, match=f"header '{name}' is set by the relay"):
        build_headers(replace(JOB, headers={name: "value"}), SHOP, 0)


@pytest.mark.parametrize("column", [{"a": 1}, [1], "text"])
def test_headers_column_must_be_an_object_of_strings(column):
    with pytest.raises(ValueError, match="column headers is not an object of strings"):
        build_headers(replace(JOB, headers=column), SHOP, 0)


hostile = st.text(alphabet=st.sampled_from("\r\n\0\tab é\x7f")).filter(
    lambda text: bool(re.search(r"[\r\n\0é\x7f]", text))
)


@given(
    st.sampled_from(
        ["content_type", "idempotency_key", "row name", "row value", "destination name", "destination value"]
    ),
    hostile,
)
def test_control_characters_are_never_sent_in_a_header(place: str, text: str) -> None:
    job, destination = JOB, SHOP
    match place:
        case "content_type":
            job = replace(JOB, content_type=text)
        case "idempotency_key":
            job = replace(JOB, idempotency_key=text)
        case "row name":
            job = replace(JOB, headers={text: "v"})
        case "row value":
            job = replace(JOB, headers={"X-A": text})
        case "destination name":
            destination = replace(SHOP, headers=((text, "v"),))
        case _:
            destination = replace(SHOP, headers=(("X-A", text),))
    with pytest.raises(ValueError, match="header"):
        build_headers(job, destination, 0)


def test_error_about_a_header_does_not_quote_its_value() -> None:
    with pytest.raises(ValueError, match="'Authorization'") as raised:
        build_headers(JOB, replace(SHOP, headers=(("Authorization", "Bearer hunter2\n"),)), 0)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("name", ["", "a b", "a:", "a\r\nb", "é", "a(b)", '"a"'])
def test_invalid_header_name_is_rejected(name: str) -> None:
    assert "may contain only letters" in str(header_error(name, "v"))


@pytest.mark.parametrize("value", [" secret", "secret ", "\tsecret", "secret\r\nb", "secret\0b", "secreté"])
def test_invalid_header_value_is_rejected_without_quoting_the_value(value: str) -> None:
    fault = header_error("X-A", value)
    assert fault is not None
    assert "visible ASCII" in fault
    assert "secret" not in fault


@pytest.mark.parametrize("name", sorted(RESERVED_HEADERS) + [prefix + "anything" for prefix in RESERVED_PREFIXES])
def test_reserved_header_name_is_rejected(name: str) -> None:
    assert "cannot be replaced" in str(header_error(name.title(), "v"))


@pytest.mark.parametrize("value", ["", "v", "a b", "a\tb", "Bearer x.y~z=="])
def test_valid_header_is_accepted(value: str) -> None:
    assert header_error("X-Any_thing.1", value) is None


def test_insert_trigger_reserves_the_same_headers_as_the_relay() -> None:
    schema = (ROOT / "schema" / "insert.sql").read_text()
    found = re.search(r'like_regex "\^\((.*)\)\$".*\s+THEN .job_headers_leave_reserved_names_alone', schema)
    assert found is not None
    alternatives = set(found[1].split("|"))
    prefixes = {name.removesuffix(".*") for name in alternatives if name.endswith(".*")}
    assert prefixes == set(RESERVED_PREFIXES)
    assert {name for name in alternatives if not name.endswith(".*")} == {
        name for name in RESERVED_HEADERS if not name.startswith(RESERVED_PREFIXES)
    }
