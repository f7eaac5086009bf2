"""The example project in docs/produce/customer-webhooks.md. tests/release/browser deploys it behind nginx."""

import json
import re
from collections.abc import Iterator

import psycopg
import pytest

from tests.support.doc_examples.shop import Shop, shop
from tests.support.markdown import snippet

pytestmark = pytest.mark.timeout(300)

ORDER = b"""
INSERT INTO auth_user VALUES (1, '', NULL, false, 'ann', '', '', '', false, true, now());
INSERT INTO shop_customer (id, name, admin_id) VALUES (1, 'Acme', 1);
INSERT INTO shop_order (id, customer_id, status) VALUES (1, 1, 'new');
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    with shop(tmp_path_factory.mktemp("shop")) as built:
        yield built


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


@pytest.mark.long
def test_lock_does_not_wait_for_the_insert_of_a_child_row(project: Shop) -> None:
    project.run("PGUSER=shop_owner python manage.py migrate")
    with psycopg.connect(host="127.0.0.1", port=project.ports[5432], dbname="shop", user="shop_owner") as child:
        child.execute(ORDER)
        child.commit()
        child.execute("SELECT FROM shop_order FOR KEY SHARE")  # the lock that a foreign key takes
        project.run("PGOPTIONS='-c lock_timeout=5s' python manage.py shell -c 'from shop.orders import pay; pay(1)'")
        assert child.execute("SELECT status FROM shop_order").fetchall() == [("paid",)]
