"""The commands of docs/produce/schemas.md, in real processes."""

import json

import pytest
import yaml

from tests.support.endpoints.installation import enable
from tests.support.markdown import snippet
from tests.support.topic_schemas import ORDER


@pytest.fixture
def topics(tmp_path):
    text = snippet("docs/produce/schemas.md", "catalog").replace("schemas/", f"{tmp_path}/")
    (tmp_path / "order-shipped.json").write_text(json.dumps(ORDER))
    return yaml.safe_load(text)["endpoints"]["topics"]


async def test_export_needs_no_database_or_encryption_key(installation, topics):
    endpoints = {"keys": [{"env": "UNSET"}], "topics": topics}
    installation.configure({}, endpoints=endpoints, database={"dsn": "host=/nonexistent"})
    document = json.loads((await installation.command("export-topics")).output)
    assert list(document["components"]["schemas"]) == ["OrderPaid", "OrderShipped", "OrderShippedItem"]


@pytest.mark.long
async def test_missing_schema_file_fails_check_and_export_but_not_migrate_or_sync(installation, topics, tmp_path):
    (tmp_path / "order-shipped.json").unlink()
    await enable(installation, {"topics": topics})
    check, export = [await installation.command(name) for name in ("check", "export-topics")]
    assert (check.code, export.code, export.output) == (1, 2, "")
    assert all("order-shipped.json: cannot be read" in each for each in (check.output, export.error))
