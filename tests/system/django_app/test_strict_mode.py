"""The setting OUTBOX_TEST_STRICT_MODE turns on strict mode in test databases only."""

import pytest

from tests.support.django_app.project import Project
from tests.support.markdown import snippet

CASES = """
from django.db import IntegrityError
from django.test import TransactionTestCase
from outbox_producer.django import enqueue

class NeverCommits(TestCase):
    def test_a_lone_job_survives_the_constraint_check_at_teardown(self):
        enqueue("order.paid", {})

class Commits(TransactionTestCase):
    def test_the_guides_example_is_accepted(self):
        Order.objects.create().pay()

    def test_a_missing_atomic_is_rejected(self):
        Order.objects.create()
        with self.assertRaisesRegex(IntegrityError, "job_without_write"):
            enqueue("order.paid", {})
"""


@pytest.fixture
def strict(project: Project) -> Project:
    project.configure(snippet("docs/produce/strict-mode.md", "django"))
    project.append("shop/tests.py", CASES)
    return project


@pytest.mark.parametrize("options", [[], pytest.param(["--parallel=2"], marks=pytest.mark.long)])
def test_tests_run_in_strict_mode(strict: Project, options: list[str]) -> None:
    assert "Ran 4 tests" in strict.manage("test", *options)


def test_migrate_leaves_strict_mode_off(strict: Project) -> None:
    strict.manage("migrate")
    assert strict.query("SELECT mode FROM outbox.current_strict_mode") == []
