"""The Django app with the settings that change how values, connections and transactions behave."""

from datetime import UTC, datetime

import pytest

from tests.support.django_app.project import LATEST, PAGE, Project
from tests.support.markdown import snippet

pytestmark = pytest.mark.long

NOON_IN_TOKYO = datetime(2100, 1, 1, 3, tzinfo=UTC)
NO_AUTOCOMMIT = "DATABASES['default']['AUTOCOMMIT'] = False"
ROLL_BACK_THEN_COMMIT = """
from django.db import transaction
from outbox_producer.django import enqueue

enqueue("rolled_back", {})
transaction.rollback()
enqueue("committed", {})
transaction.commit()
"""
VIEWS = """
from django.http import HttpResponse
from django.urls import path
from outbox_producer.django import enqueue

def view(request, topic):
    enqueue(topic, {})
    if topic == "failed":
        raise KeyError
    return HttpResponse()

urlpatterns = [path("<topic>", view)]
"""
REQUESTS = """
from django.test import Client

client = Client(raise_request_exception=False)
assert [client.post(path).status_code for path in ("/failed", "/succeeded")] == [500, 200]
"""
NAIVE_TIMES = """
from datetime import datetime
from django.utils import timezone
from outbox_producer.django import enqueue
from outbox_producer.django.testing import enqueued_jobs

noon = datetime(2100, 1, 1, 12)
with timezone.override("America/New_York"), enqueued_jobs() as jobs:
    enqueue("a", {}, run_at=noon, expires_at=noon)
assert (jobs[0].run_at, jobs[0].expires_at) == (noon, noon)
"""
AWARE_TIMES = """
from datetime import UTC, datetime
from outbox_producer.django import enqueue

time = datetime(2100, 1, 1, 3, tzinfo=UTC)
enqueue("a", {}, run_at=time, expires_at=time)
"""
FAILING_HANDLER = """
from django.db.models.signals import post_save
from shop.models import Order

def fail(**kwargs):
    raise KeyError

post_save.connect(fail, sender=Order)
"""


@pytest.mark.parametrize(
    "settings",
    [
        {"TEST": {"MIGRATE": False}},
        {"TIME_ZONE": "America/New_York"},
        {"DISABLE_SERVER_SIDE_CURSORS": True, "CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True},
        {"OPTIONS": {"server_side_binding": True, "pool": True}},
        {"OPTIONS": {"server_side_binding": True, "prepare_threshold": 0}},
        {"OPTIONS": {"isolation_level": 4}},  # serializable
    ],
    ids=str,
)
def test_tests_pass_with_other_database_settings(project: Project, settings: dict) -> None:
    project.add_cases()
    project.configure(f"DATABASES['default'] |= {settings}")
    project.manage("test")


def test_tests_pass_with_migration_modules_disabled(project: Project) -> None:
    project.add_cases()
    project.configure("MIGRATION_MODULES = {'shop': None, 'outbox_producer': None}")
    project.manage("test")


@pytest.mark.parametrize("script", [NAIVE_TIMES, AWARE_TIMES], ids=["naive", "aware"])
def test_times_are_stored_correctly_without_time_zone_support(project: Project, script: str) -> None:
    project.configure("USE_TZ = False; TIME_ZONE = 'Asia/Tokyo'")
    project.manage("migrate")
    project.manage("shell", "-c", script)
    assert project.query("SELECT ARRAY[run_at, expires_at] FROM outbox.job") == [[NOON_IN_TOKYO] * 2]


def test_naive_time_is_rejected_with_time_zone_support(project: Project) -> None:
    project.manage("migrate")
    assert "run_at of 'a' has no time zone" in project.manage("shell", "-c", NAIVE_TIMES, code=1)


@pytest.mark.parametrize("atomic", [True, False])
def test_failing_post_save_handler_rolls_back_the_row_only_inside_atomic(project: Project, *, atomic: bool) -> None:
    project.manage("migrate")
    create = snippet(PAGE, "post_save") if atomic else "Order.objects.create()"
    assert "KeyError" in project.manage("shell", "-c", FAILING_HANDLER + create, code=1)
    assert project.query("SELECT count(*) FROM shop_order") == [0 if atomic else 1]


def test_assumed_role_owns_the_outbox_and_the_tables_of_later_migrations(project: Project) -> None:
    project.configure("DATABASES['default'] |= {'USER': 'postgres', 'OPTIONS': {'assume_role': 'owner'}}")
    project.manage("migrate")
    owners = "SELECT DISTINCT tableowner FROM pg_tables WHERE schemaname = 'outbox' OR tablename = 'shop_order'"
    assert (project.version(), project.query(owners)) == (LATEST, ["owner"])


def test_search_path_applies_only_to_the_tables_of_the_project(project: Project) -> None:
    project.query("CREATE SCHEMA app AUTHORIZATION owner")
    project.configure("DATABASES['default']['OPTIONS'] = {'options': '-c search_path=app'}")
    project.manage("migrate")
    tables = project.query("SELECT tablename FROM pg_tables WHERE schemaname = 'app' ORDER BY 1")
    assert (project.version(), tables) == (LATEST, ["django_migrations", "shop_order"])


def test_atomic_requests_rolls_back_the_job_of_a_failed_view(project: Project) -> None:
    project.append("shop/urls.py", VIEWS)
    project.configure("DATABASES['default']['ATOMIC_REQUESTS'] = True; ROOT_URLCONF = 'shop.urls'")
    project.manage("migrate")
    project.manage("shell", "-c", REQUESTS)
    assert project.query("SELECT topic FROM outbox.job") == ["succeeded"]


def test_caller_commits_the_job_if_autocommit_is_off(project: Project) -> None:
    project.manage("migrate")
    project.configure(NO_AUTOCOMMIT)
    project.manage("shell", "-c", ROLL_BACK_THEN_COMMIT)
    assert project.query("SELECT topic FROM outbox.job") == ["committed"]


def test_migrate_warns_that_it_does_not_commit_if_autocommit_is_off(project: Project) -> None:
    project.configure(NO_AUTOCOMMIT)
    assert "AUTOCOMMIT is off" in project.manage("migrate", "--verbosity=0")
    assert project.version() is None
