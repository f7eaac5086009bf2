"""Verifies webhook requests from an outbox relay, and deduplicates them in the receiver's own transaction.

This module never connects to the database, executes a statement or commits. It needs only the standard library.

    import outbox_receiver as outbox

    event = outbox.verify(request.headers, body, [secret])
    with connection.transaction():
        if connection.execute(*outbox.psycopg(event)).fetchone():
            process(connection, event)
"""

import binascii
import hmac
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, LiteralString
from urllib.parse import unquote

if TYPE_CHECKING:
    from sqlalchemy import TextClause

TOLERANCE_S = 300

#: Creates the deduplication tables. `received` stores the keys of processed events. `received_entity` stores each
#: entity's highest sequence number, and is needed only with `drop_older`. If an event has a database name, the stored
#: `entity_key` is that name, the character U+001F, and the entity key.
SCHEMA = """
CREATE TABLE IF NOT EXISTS received (
    key         text        PRIMARY KEY,
    received_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX IF NOT EXISTS received_at ON received (received_at);
CREATE TABLE IF NOT EXISTS received_entity (
    entity_key text   PRIMARY KEY,
    sequence   bigint NOT NULL
);
"""

_INSERT: LiteralString = "INSERT INTO received (key) VALUES ({0}) ON CONFLICT DO NOTHING RETURNING key"
# The entity's row in `received_entity` stays locked until COMMIT, so an older event cannot take effect after a newer
# one.
_INSERT_NEWEST: LiteralString = """
WITH first AS (
    INSERT INTO received (key) VALUES ({0}) ON CONFLICT DO NOTHING RETURNING key
), newest AS (
    INSERT INTO received_entity AS e (entity_key, sequence)
    SELECT CAST({1} AS text), CAST({2} AS bigint) FROM first
    ON CONFLICT (entity_key) DO UPDATE SET sequence = greatest(e.sequence, excluded.sequence)
     WHERE e.sequence < excluded.sequence OR CAST({3} AS boolean)
    RETURNING 1
)
SELECT key FROM first WHERE EXISTS (SELECT FROM newest)"""
# A test event's key is not stored. Relay-Test is unsigned, so a copy of a real request with that header added would
# otherwise make the real request a duplicate.
_SKIP: LiteralString = "SELECT key FROM received WHERE key = {0} AND false"


class SignatureError(ValueError):
    """The signature is missing or invalid, or its timestamp is off by more than 5 minutes. Respond with 401."""


@dataclass(frozen=True, slots=True)
class Event:
    """A verified delivery. Only `key` and `body` are signed; the other fields come from unsigned headers.

    `sequence` orders the events that share an `entity_key` and `database`. It is None if the sender is not the relay,
    and by default also for a tenant's endpoint.

    `redrive` is true if someone resent the job manually, so it may be out of order.

    `tenant` is the job's tenant, and `database` is the name of the job's database if the relay serves several. Both are
    sent only to configured destinations, not to tenants' endpoints.

    `test` is true for a sample event that someone sent to a tenant's endpoint. It has a real topic, but the
    deduplication statement returns no row for it, so that it is not processed.
    """

    key: str
    body: bytes
    topic: str = ""
    entity_key: str | None = None
    sequence: int | None = None
    redrive: bool = False
    tenant: str | None = None
    test: bool = False
    database: str | None = None


def verify(headers: Mapping[str, str], body: bytes, secrets: Iterable[str]) -> Event:
    """Verifies the request's signature against `secrets` (`whsec_…`), and returns the event.

    `body` must be the raw, unparsed request body. Raises SignatureError if verification fails, and ValueError if a
    secret is malformed.
    """
    keys = _decode_secrets(secrets)
    lower_headers = {name.lower(): value for name, value in headers.items()}
    key, timestamp = lower_headers.get("webhook-id", ""), _parse_int(lower_headers.get("webhook-timestamp"))
    if "webhook-signature" not in lower_headers or timestamp is None:
        raise SignatureError("the request is not signed: it needs webhook-signature and webhook-timestamp")
    if abs(age_s := time.time() - timestamp) > TOLERANCE_S:
        raise SignatureError(f"the request was signed {age_s:.0f} s ago, outside the tolerance of {TOLERANCE_S} s")
    signed = f"{key}.{timestamp}.".encode() + body
    expected = [b"v1," + binascii.b2a_base64(hmac.digest(secret, signed, "sha256"), newline=False) for secret in keys]
    signatures = lower_headers["webhook-signature"].encode().split(b" ")
    if not any(hmac.compare_digest(valid, actual) for valid in expected for actual in signatures):
        raise SignatureError("no secret matches the signature, or the request body was modified")
    entity_key, tenant = lower_headers.get("relay-entity-key"), lower_headers.get("relay-tenant")
    return Event(
        key=key,
        body=body,
        topic=unquote(lower_headers.get("relay-topic", "")),
        entity_key=None if entity_key is None else unquote(entity_key),
        sequence=_parse_int(lower_headers.get("relay-sequence")),
        redrive=lower_headers.get("relay-redrive") == "true",
        tenant=None if tenant is None else unquote(tenant),
        test=lower_headers.get("relay-test") == "true",
        database=lower_headers.get("relay-database") or None,
    )


def psycopg(
    event: Event, *, drop_older: bool = False, first_database: str | None = None
) -> tuple[LiteralString, list[object]]:
    """Returns the arguments for `execute` of a sync or async psycopg connection, or of Django's cursor.

    The statement returns a row if the event should be processed, and no row for a duplicate or a test event. With
    `drop_older`, it also returns no row if a later event for the same entity was already processed, unless an operator
    resent the older event. An event without a `sequence` is never dropped as older.

    Sequence numbers from different databases are never compared. If this receiver already got events from a database
    before that database was given a name, pass the name as `first_database`. Its events are then compared with each
    other whether or not they carry the name.
    """
    statement, values = _build_insert(event, drop_older=drop_older, first_database=first_database)
    return statement.format("%s", "%s", "%s", "%s"), values


def asyncpg(event: Event, *, drop_older: bool = False, first_database: str | None = None) -> tuple[object, ...]:
    """Returns the arguments for asyncpg's `fetchrow`. See `psycopg` for the options and the statement's result."""
    statement, values = _build_insert(event, drop_older=drop_older, first_database=first_database)
    return statement.format("$1", "$2", "$3", "$4"), *values


def sqlalchemy(
    event: Event, *, drop_older: bool = False, first_database: str | None = None
) -> "tuple[TextClause, dict[str, object]]":  # noqa: UP037 - `inspect.signature` would evaluate it and fail
    """Returns the arguments for SQLAlchemy's sync or async `execute`. See `psycopg` for the options and the result."""
    from sqlalchemy import text  # noqa: PLC0415 - only needed by callers of this function

    statement, values = _build_insert(event, drop_older=drop_older, first_database=first_database)
    names = ("key", "entity_key", "sequence", "redrive")
    clause = text(statement.format(":key", ":entity_key", ":sequence", ":redrive"))
    return clause, dict(zip(names, values, strict=False))


def _build_insert(event: Event, *, drop_older: bool, first_database: str | None) -> tuple[LiteralString, list[object]]:
    if event.test:
        return _SKIP, [event.key]
    if not drop_older or event.entity_key is None or event.sequence is None:
        return _INSERT, [event.key]
    # The database name is a prefix of the entity key rather than a column, so that existing tables need no migration.
    entity = event.entity_key if event.database in {None, first_database} else f"{event.database}\x1f{event.entity_key}"
    return _INSERT_NEWEST, [event.key, entity, event.sequence, event.redrive]


def _decode_secrets(secrets: Iterable[str]) -> list[bytes]:
    if isinstance(secrets, str):
        raise TypeError("secrets must be a list of strings, not a single string")
    keys = []
    for secret in secrets:
        encoded = secret.removeprefix("whsec_")
        try:
            keys.append(binascii.a2b_base64(encoded + "=" * (-len(encoded) % 4), strict_mode=True))
        except ValueError:
            raise ValueError("a secret must be whsec_ followed by base64") from None
        if len(keys[-1]) < 24:
            raise ValueError(f"a secret has {len(keys[-1])} bytes, and at least 24 are needed: rotate it")
    if not keys:
        raise ValueError("no secret to verify with: pass at least one")
    return keys


def _parse_int(text: str | None) -> int | None:
    return int(text) if text and text.isascii() and text.isdecimal() and len(text) < 20 else None
