"""The sync Job applies `config.captures`, and is the only pod that gets the login of the tables' owner."""

import json

import pytest

from tests.release.chart.pod import pod_specs
from tests.support.chart.helm import Engine
from tests.support.chart.matrix import DATABASE, Values, secret
from tests.support.schema.queries import issue_capture

CAPTURES = {"orders": {"table": "orders", "columns": ["id"]}, "issues": issue_capture(ignored=["country"])}
OWNER = secret("table-owner")
LISTED = {"dsn": secret("control"), "query": "SELECT", "base_capture_dsn": OWNER}


@pytest.mark.parametrize(
    "values",
    [
        DATABASE | {"config": {"captures": CAPTURES, "database": {"capture_dsn": OWNER}}},
        {
            "config": {"captures": CAPTURES},
            "databases": {"named": {"north": {"dsn": secret("a"), "capture_dsn": OWNER}}},
        },
        {"config": {"captures": CAPTURES}, "databases": {"listed": LISTED}},
    ],
    ids=["one database", "named", "listed"],
)
def test_only_the_sync_job_mounts_the_table_owners_secret(engine: Engine, values: Values) -> None:
    pods = pod_specs(engine.render(values))
    assert [name for name, pod in pods.items() if "table-owner" in json.dumps(pod)] == ["Job relay-sync"]


def test_removals_and_restored_columns_become_options_of_the_sync(engine: Engine) -> None:
    values = DATABASE | {"sync": {"dropCaptures": ["notes"], "restoreColumns": ["orders:email"]}}
    [container] = pod_specs(engine.render(values))["Job relay-sync"]["containers"]
    assert container["args"] == ["sync", "--drop-capture", "notes", "--restore-column", "orders:email"]
