"""The receivers of docs/receive in Python are complete programs; tests/release/languages runs the others."""

import sys
from pathlib import Path

from relay.local.sandbox import Sandbox
from tests.support.installation import Installation
from tests.support.manual.receivers import Program, check, page
from tests.support.table import Connection

SETTINGS = """
SECRET_KEY, ROOT_URLCONF, INSTALLED_APPS, ALLOWED_HOSTS = "k", "urls", ["hooks"], ["*"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": __import__("os").environ["PGDATABASE"]}}
"""


async def test_the_receivers_in_python(
    sandbox: Sandbox, tmp_path: Path, installation: Installation, connection: Connection
) -> None:
    folders = {name: tmp_path / name for name in ("flask", "fastapi", "django")}
    for name in ("flask", "fastapi"):
        page(name, folders[name], {"shop.py": None})
    page("django", folders["django"], {"hooks/models.py": "models", "hooks/views.py": "views", "urls.py": "urls"})
    (folders["django"] / "settings.py").write_text(SETTINGS)
    python = sys.executable, "-m"
    programs = {
        "flask": Program(folders["flask"], (*python, "flask", "--app", "shop", "run", "--port", "{port}"), {}),
        "fastapi": Program(folders["fastapi"], (*python, "uvicorn", "shop:app", "--port", "{port}"), {}),
        "django": Program(
            folders["django"],
            (*python, "django", "runserver", "--noreload", "--skip-checks", "{port}"),
            {"DJANGO_SETTINGS_MODULE": "settings"},
        ),
    }
    await check(programs, sandbox, installation, connection)
