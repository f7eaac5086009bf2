"""Invalid job rows, grouped by the constraint that rejects them when a producer inserts them."""

import json

from relay.rules.requests.headers import RESERVED_HEADERS, RESERVED_PREFIXES

MIB = 1024 * 1024


def each(name: str, *values: object) -> list[dict[str, object]]:
    """Returns one row per value, each of which sets only the column `name`."""
    return [{name: value} for value in values]


def headers(*names_and_values: tuple[str, object]) -> list[dict[str, object]]:
    """Returns rows with one header each."""
    return each("headers", *(json.dumps(dict([pair])) for pair in names_and_values))


# Maps each constraint on producer input to rows that violate only that constraint.
INVALID_ROWS: dict[str, list[dict[str, object]]] = {
    "job_needs_exactly_one_of_payload_and_body": [
        {"payload": None},
        {"payload": "{}", "body": b"x", "content_type": "text/plain"},
    ],
    "job_body_needs_a_content_type": [{"body": b"x"}],
    "job_payload_is_at_most_1_mib": [
        {"payload": json.dumps("x" * (MIB - 1))},
        {"payload": json.dumps("é" * (MIB // 2), ensure_ascii=False)},
        {"body": bytes(MIB + 1), "content_type": "text/plain"},
    ],
    "job_topic_is_dotted_words": each(
        "topic", "", ".paid", "order paid", "order.*", "bestellung.größe", "order\n", "x" * 256
    ),
    "job_destination_is_a_lower_case_name": each(
        "destination", "", "Shop", "-shop", "shop.one", "shop\n", "größe", "x" * 64
    ),
    "job_entity_key_is_1_to_512_bytes": each("entity_key", "", "x" * 513, "é" * 257, "x" * 10_000),
    "job_tenant_is_1_to_255_bytes": each("tenant", "", "x" * 256, "é" * 128),
    "job_idempotency_key_is_visible_ascii_without_dot": each(
        "idempotency_key", "", "a.b", "a b", "a,b", "a;b", 'a"b', "a\\b", "é", "a\n", "x" * 256
    ),
    "job_priority_is_0_to_3": each("priority", 4, -1),
    "job_max_attempts_is_1_to_1000": each("max_attempts", 0, -1, 1001),
    "job_run_at_is_finite": each("run_at", "infinity"),
    "job_content_type_is_a_header_value": each(
        "content_type", "", " text/plain", "text/plain\r\nX: y", "text/plain\n", "text/größe", "x" * 256
    ),
    "job_headers_are_an_object_of_strings": [
        *each("headers", "null", '"x"', '["x"]', '[{"x": "y"}]'),
        *headers(*(("X-A", value) for value in (1, True, None, {"a": "b"}, ["x"], []))),
    ],
    "job_header_names_are_tokens": headers(
        *((name, "x") for name in ("", "a b", "a:b", "größe", "a\n", "a\r\nX", "x" * 129))
    ),
    "job_header_values_are_visible_ascii": headers(
        *(("X-A", value) for value in (" x", "x ", "a\nb", "a\r\nX: y", "größe", "\x7f", "x\n"))
    ),
    "job_headers_are_at_most_8_kib": headers(("X-A", "x" * 8192)),
    "job_headers_leave_reserved_names_alone": headers(
        *((name, "x") for name in sorted(RESERVED_HEADERS)),
        *((prefix.title() + "Other", "x") for prefix in RESERVED_PREFIXES),
        *((name, "x") for name in ("Host", "IDEMPOTENCY-KEY", "Webhook-Id", "relay-Topic")),
    ),
}
