"""`relay.producer` is an alias of the `outbox_producer` module, both in the wheel and in a Git checkout."""

import json
import subprocess
import sys
import zipfile
from pathlib import Path

import outbox_producer
from relay import producer
from tests.support.build import ROOT, Distributions
from tests.support.queries import Connection

APPLICATION = """
import json

from relay import producer
from relay.producer import Job

print(json.dumps(producer.psycopg(Job("order.paid", '{"order_id": 42}', entity_key="order-42"))))
"""


async def test_application_inserts_a_job_with_the_wheel_and_the_standard_library_alone(
    built: Distributions, connection: Connection, tmp_path: Path
) -> None:
    with zipfile.ZipFile(built.wheel) as wheel:
        wheel.extractall(tmp_path)
    statement, parameters = json.loads(run_without_packages(APPLICATION, tmp_path))
    await connection.execute(statement, parameters)
    cursor = await connection.execute("SELECT topic, entity_key, payload::text FROM outbox.job")
    assert await cursor.fetchall() == [("order.paid", "order-42", '{"order_id": 42}')]


def run_without_packages(program: str, folder: Path) -> bytes:
    """Returns the output of a program that can import only the standard library and what is in `folder`."""
    return subprocess.check_output([sys.executable, "-E", "-S", "-c", program], cwd=folder)


def test_wheel_contains_one_copy_of_outbox_producer_as_relay_producer(built: Distributions) -> None:
    with zipfile.ZipFile(built.wheel) as wheel:
        assert wheel.namelist().count("relay/producer.py") == 1
        assert wheel.read("relay/producer.py") == (ROOT / "producers/python/outbox_producer/__init__.py").read_bytes()


def test_relay_producer_in_a_checkout_exports_every_name_of_outbox_producer() -> None:
    defined = {
        name: value
        for name, value in vars(outbox_producer).items()
        if not name.startswith("_") and getattr(value, "__module__", None) == "outbox_producer"
    }
    assert {name: getattr(producer, name) for name in producer.__all__} == defined
