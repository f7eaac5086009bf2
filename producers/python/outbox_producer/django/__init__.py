"""The Django app: add "outbox_producer.django" to INSTALLED_APPS, run `manage.py migrate`, and call `enqueue`."""

import json
from dataclasses import fields
from datetime import datetime
from typing import Any
from uuid import UUID

from django.conf import settings
from django.core.serializers.json import DjangoJSONEncoder
from django.utils import timezone

from outbox_producer import Job, psycopg
from outbox_producer.django.database import outbox_connection

__all__ = ["enqueue"]

_KEYWORDS = (*(field.name for field in fields(Job)), "using")


def enqueue(
    topic: str,
    payload: object = None,
    *,
    entity_key: str | int | UUID | None = None,
    using: str | None = None,
    **columns: Any,
) -> int:
    """Inserts a job in the current transaction of the database `using` (default: "default"), and returns the job id.

    A `str` payload is JSON text, and is sent unchanged. Other payloads are serialized with `DjangoJSONEncoder`.
    `columns` are the remaining fields of `outbox_producer.Job`, such as `tenant` and `run_at`. If USE_TZ is false,
    a naive `run_at` or `expires_at` is interpreted in TIME_ZONE.
    """
    if unknown := [name for name in columns if name not in _KEYWORDS]:
        valid = ", ".join(_KEYWORDS)
        raise TypeError(f"enqueue() got an unexpected keyword argument {unknown[0]!r}; valid arguments: {valid}")
    if payload is not None and not isinstance(payload, str):
        payload = json.dumps(payload, cls=DjangoJSONEncoder, allow_nan=False)
    # str() of a model instance can change with its fields, which would silently break ordering.
    if not isinstance(entity_key, str | int | UUID | None):
        raise TypeError(f"entity_key of {topic!r} must be a str, int or UUID, not {type(entity_key).__name__}")
    if not settings.USE_TZ:
        columns = {name: _make_aware(value) for name, value in columns.items()}
    job = Job(topic, payload, entity_key=None if entity_key is None else str(entity_key), **columns)
    with outbox_connection(using).cursor() as cursor:
        cursor.execute(*psycopg(job))
        return int(cursor.fetchone()[0])


def _make_aware(value: object) -> object:
    """Interprets a naive datetime as the ORM does: in TIME_ZONE, whichever time zone the request has activated."""
    if not isinstance(value, datetime) or timezone.is_aware(value):
        return value
    return timezone.make_aware(value, timezone.get_default_timezone()) if settings.TIME_ZONE else value.astimezone()
