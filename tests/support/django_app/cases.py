"""Tests of `enqueue` and `enqueued_jobs` that run inside the Django project, with each driver and test runner."""
# ruff: noqa: PT027 - the project may not have pytest

import contextlib
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

from django.core.management import call_command
from django.db import IntegrityError, connection, transaction
from django.test import TestCase, TransactionTestCase
from shop.models import Order

import outbox_producer
from outbox_producer.django import enqueue
from outbox_producer.django.testing import enqueued_jobs

LATER = datetime(2100, 1, 1, tzinfo=UTC)


def column(*statement):
    with connection.cursor() as cursor:
        cursor.execute(*statement)
        return [row[0] for row in cursor.fetchall()]


class Enqueue(TestCase):
    def test_django_types_are_serialized(self):
        with enqueued_jobs() as jobs:
            enqueue("a", {"total": Decimal("1.10"), "at": LATER, "text": "100% 'é' \\"})
        assert jobs[0].payload == {"total": "1.10", "at": "2100-01-01T00:00:00Z", "text": "100% 'é' \\"}

    def test_json_text_is_unchanged(self):
        enqueue("a", '{"b": 1.0,  "a": 2}')
        assert column("SELECT payload::text FROM outbox.job") == ['{"b": 1.0,  "a": 2}']

    def test_a_primary_key_can_be_the_entity_key(self):
        with enqueued_jobs() as jobs:
            for key in (0, UUID(int=1), None):
                enqueue("a", {}, entity_key=key)
        assert [job.entity_key for job in jobs] == ["0", str(UUID(int=1)), None]

    def test_every_column_is_written_and_read(self):
        columns = {
            "topic": "a", "payload": None, "entity_key": "e", "destination": "billing", "body": b"\0\xff",
            "content_type": "image/png", "headers": {"X-A": "b"}, "idempotency_key": "k", "run_at": LATER,
            "priority": 2, "max_attempts": 3, "traceparent": f"00-{1:032}-{1:016}-01", "tracestate": "a=b",
            "expires_at": LATER, "tenant": "acme",
        }  # fmt: skip
        with enqueued_jobs() as jobs:
            enqueue(**columns)
        assert {name: getattr(jobs[0], name) for name in outbox_producer.Job.__slots__} == columns

    def test_invalid_arguments_leave_the_transaction_usable(self):
        for arguments in ({}, {"payload": float("nan")}, {"payload": {}, "entity_key": Order()}, {"typo": 1}):
            with self.assertRaises((TypeError, ValueError)):
                enqueue("a", **arguments)
        with self.assertRaisesRegex(TypeError, r"enqueue\(\) .* 'entity'.* entity_key"):
            enqueue("a", {}, entity="order-1")
        assert column("SELECT id FROM outbox.job") == []


class Helper(TestCase):
    def test_only_the_jobs_of_the_block_are_returned(self):
        enqueue("before", {})
        with enqueued_jobs() as jobs:
            ids = [enqueue("b", {}), enqueue("a", [])]
        enqueue("after", {})
        assert [job.id for job in jobs] == ids

    def test_jobs_are_visible_inside_the_block(self):
        with enqueued_jobs() as jobs:
            assert not jobs
            enqueue("a", {})
            assert jobs

    def test_a_rolled_back_job_is_omitted(self):
        with enqueued_jobs() as jobs, contextlib.suppress(KeyError), transaction.atomic():
            enqueue("a", {})
            raise KeyError
        assert jobs == []

    def test_a_block_that_raises_keeps_its_jobs(self):
        with contextlib.suppress(KeyError), enqueued_jobs() as jobs:
            enqueue("a", {})
            raise KeyError
        enqueue("after", {})
        assert len(jobs) == 1

    def test_a_database_error_is_not_hidden(self):
        with self.assertRaises(IntegrityError), transaction.atomic(), enqueued_jobs():
            enqueue("not a topic", {})

    def test_captured_changes_are_included(self):
        column("SELECT outbox.capture('shop_order', topic => 'orders')")
        with enqueued_jobs() as jobs:
            Order.objects.create()
        assert [job.topic for job in jobs] == ["orders.created"]


class Isolation:
    """Mixin that checks test isolation: without it, the second test to run would see the rows of the first."""

    def test_the_outbox_starts_empty(self):
        assert column("SELECT topic FROM outbox.job UNION ALL SELECT topic FROM outbox.timer") == []
        enqueue("a", {})
        column(*outbox_producer.psycopg(outbox_producer.Schedule("t", outbox_producer.Job("a", "{}", run_at=LATER))))

    def test_the_outbox_starts_empty_again(self):
        self.test_the_outbox_starts_empty()


class RolledBack(Isolation, TestCase):
    pass


class WithAvailableApps(Isolation, TransactionTestCase):
    available_apps = ("shop",)


class WithSerializedRollback(Isolation, TransactionTestCase):
    serialized_rollback = True


class Committed(Isolation, TransactionTestCase):
    def test_a_job_commits_or_rolls_back_with_its_transaction(self):
        with enqueued_jobs() as jobs:
            for roll_back in (True, False):
                with transaction.atomic():
                    enqueue("a", {"rolled_back": roll_back})
                    transaction.set_rollback(roll_back)
            connection.close()
        assert [job.payload for job in jobs] == [{"rolled_back": False}]

    def test_an_explicit_flush_keeps_jobs(self):
        job_id = enqueue("a", {})
        call_command("flush", interactive=False)
        assert column("SELECT id FROM outbox.job") == [job_id]
