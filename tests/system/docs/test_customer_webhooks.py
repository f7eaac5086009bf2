"""The example project in docs/produce/customer-webhooks.md. tests/release/browser deploys it behind nginx."""

import json
import re
from collections.abc import Iterator

import pytest

from tests.support.doc_examples.shop import Shop, shop
from tests.support.markdown import snippet

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    with shop(tmp_path_factory.mktemp("shop")) as built:
        yield built


@pytest.mark.long
def test_documented_pytest_example_passes_in_the_example_project(project: Shop) -> None:
    assert "1 passed" in project.run(project.block("pytest"))


@pytest.mark.long
def test_django_dumpdata_omits_the_job_model(project: Shop) -> None:
    """Uses the model from docs/produce/django.md, and a database user that may not read jobs."""
    code = snippet("docs/produce/django.md", "model")
    # The project already has its own Order model.
    without_order = re.sub(r"^class Order.*?(?=^class )", "", code, flags=re.DOTALL | re.MULTILINE)
    with (project.folder / "shop/models.py").open("a") as models:
        models.write(without_order)
    project.run("PGUSER=shop_owner python manage.py migrate")
    project.run("python manage.py dumpdata --output default.json; python manage.py dumpdata --all --output all.json")
    for file in ("default.json", "all.json"):
        dumped = {row["model"] for row in json.loads((project.folder / file).read_text())}
        assert dumped == {"auth.permission", "contenttypes.contenttype"}
