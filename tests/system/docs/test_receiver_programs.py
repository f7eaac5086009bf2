"""Runs the Python example receivers in docs/receive. tests/release/languages runs those in other languages."""

import sys
from pathlib import Path

import pytest

from relay.local.sandbox import Sandbox
from tests.support.doc_examples.receivers import Program, check, check_backlog_and_restart, write_page_code
from tests.support.installation import Installation
from tests.support.markdown import snippet
from tests.support.queries import Connection

SETTINGS = """
SECRET_KEY, ROOT_URLCONF, INSTALLED_APPS, ALLOWED_HOSTS = "k", "urls", ["hooks"], ["*"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": __import__("os").environ["PGDATABASE"]}}
"""


@pytest.fixture
def programs(tmp_path: Path) -> dict[str, Program]:
    folders = {name: tmp_path / name for name in ("flask", "fastapi", "django")}
    for name in ("flask", "fastapi"):
        write_page_code(name, folders[name], {"shop.py": None})
    write_page_code(
        "django", folders["django"], {"hooks/models.py": "models", "hooks/views.py": "views", "urls.py": "urls"}
    )
    (folders["django"] / "settings.py").write_text(SETTINGS + snippet("docs/receive/django.md", "settings"))
    python = sys.executable, "-m"
    return {
        "flask": Program(folders["flask"], (*python, "flask", "--app", "shop", "run", "--port", "{port}"), {}),
        "fastapi": Program(folders["fastapi"], (*python, "uvicorn", "shop:app", "--port", "{port}"), {}),
        "django": Program(
            folders["django"],
            (*python, "django", "runserver", "--noreload", "--skip-checks", "{port}"),
            {"DJANGO_SETTINGS_MODULE": "settings"},
        ),
    }


async def test_flask_fastapi_and_django_example_receivers_work_end_to_end(
    programs: dict[str, Program], sandbox: Sandbox, installation: Installation, connection: Connection
) -> None:
    await check(programs, sandbox, installation, connection)


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", ["flask", "fastapi", "django"])
async def test_example_receiver_survives_a_backlog_and_a_restart_of_its_database(
    programs: dict[str, Program], name: str, installation: Installation, connection: Connection
) -> None:
    await check_backlog_and_restart(programs[name], installation, connection)
