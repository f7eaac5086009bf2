"""The Django app in a project that uses django-tenants, with each driver."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cache import CACHE, ensure_cached
from tests.support.django_app.project import LATEST, PAGE, Project
from tests.support.markdown import snippet
from tests.support.pip_install import install
from tests.support.postgres import Postgres
from tests.support.repository import ROOT

pytestmark = pytest.mark.long

REQUIREMENTS = {
    "psycopg2": ["django==6.1.4", "django-tenants==4.1.3", "psycopg2-binary==2.9.13"],
    "psycopg3": ["django==6.1.4", "django-tenants==4.1.3", "psycopg[binary]==3.3.11"],
}
WARNING = "Warning: DATABASE_ROUTERS"
SETTINGS = """
DATABASES["default"]["ENGINE"] = "django_tenants.postgresql_backend"
DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
TENANT_MODEL = "customers.Customer"
TENANT_DOMAIN_MODEL = "customers.Domain"
SHARED_APPS = ("django_tenants", "customers", "django.contrib.contenttypes")
TENANT_APPS = ("shop",)
"""
INSTALLED_APPS = "INSTALLED_APPS = [*SHARED_APPS, *TENANT_APPS]"
MODELS = """
from django_tenants.models import DomainMixin, TenantMixin

class Customer(TenantMixin):
    pass

class Domain(DomainMixin):
    pass
"""
CREATE_TENANTS = """
from customers.models import Customer

for name in ("north", "south"):
    Customer(schema_name=name).save()
"""
PAY = """
from django_tenants.utils import schema_context
from shop.models import Order

for name in ("north", "south"):
    with schema_context(name):
        Order.objects.create().pay()
"""
TENANT_TESTS = """
from django_tenants.test.cases import TenantTestCase
from shop import tests

class OrderTests(TenantTestCase, tests.OrderTests):
    pass
"""


@pytest.fixture(scope="module", params=REQUIREMENTS)
def python(request: pytest.FixtureRequest) -> Path:
    requirements = REQUIREMENTS[request.param]

    def create(folder: Path) -> None:
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", folder], check=True)
        install(folder / "bin/python", "--compile", *requirements)

    version = f"{sys.version} {requirements}"
    return ensure_cached(CACHE / f"django-tenants-{request.param}", create, version=version) / "bin/python"


@pytest.fixture
def project(python: Path, server: Postgres, tmp_path: Path) -> Project:
    """A project that lists the app in SHARED_APPS."""
    project = Project(tmp_path, server, python=str(python), path=[ROOT / "producers/python"]).create()
    project.append("customers/__init__.py", "")
    project.append("customers/models.py", MODELS)
    project.configure(SETTINGS + snippet(PAGE, "tenants") + INSTALLED_APPS)
    project.manage("makemigrations", "customers")
    return project


def test_migrate_warns_once_if_the_app_is_only_in_installed_apps(project: Project) -> None:
    project.configure("SHARED_APPS.remove('outbox_producer.django')")
    project.manage("migrate")
    assert WARNING not in project.manage("shell", "-c", CREATE_TENANTS)
    output = project.manage("migrate")
    assert (output.count(WARNING), project.version()) == (1, None)
    assert "SHARED_APPS" in output


def test_tenants_share_the_outbox(project: Project) -> None:
    output = project.manage("migrate") + project.manage("shell", "-c", CREATE_TENANTS + PAY) + project.manage("migrate")
    assert WARNING not in output
    assert (project.version(), project.query("SELECT topic FROM outbox.job")) == (LATEST, ["order.paid"] * 2)


def test_tenant_migration_captures_the_table_of_each_tenant(project: Project) -> None:
    project.add_migration(f"migrations.RunSQL({snippet(PAGE, 'tenant_capture')!r})")
    project.manage("migrate")
    project.manage("shell", "-c", CREATE_TENANTS + PAY)
    topics = project.query("SELECT topic FROM outbox.job WHERE topic LIKE '%.created' ORDER BY id")
    assert topics == ["orders.north.created", "orders.south.created"]


def test_documented_test_passes_as_a_tenant_test_case(project: Project) -> None:
    project.append("shop/test_tenants.py", TENANT_TESTS)
    assert "Ran 1 test" in project.manage("test", "shop.test_tenants")
