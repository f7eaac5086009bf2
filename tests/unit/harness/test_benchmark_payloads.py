"""Generated benchmark payloads have the requested size, and are the same for every system."""

import json
import random
import statistics

import pytest

from benchmarks.kit.backlog import numbered_jobs
from benchmarks.kit.payloads import order_json


@pytest.mark.parametrize("size", [500, 5_000, 50_000])
def test_orders_have_the_requested_size_on_average(size: int) -> None:
    rng = random.Random(0)
    assert statistics.mean(len(order_json(rng, size)) for _ in range(10)) == pytest.approx(size, rel=0.05)


def test_every_system_gets_the_same_orders() -> None:
    assert numbered_jobs(3, 2, order_bytes=1_000) == numbered_jobs(3, 2, order_bytes=1_000)


def test_an_order_is_valid_json_that_contains_its_job_number() -> None:
    jobs = numbered_jobs(2, 0, order_bytes=1_000)
    assert [json.loads(payload)["label"] for payload, _ in jobs] == ["job 0 ", "job 1 "]
