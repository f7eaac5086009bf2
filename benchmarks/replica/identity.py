"""Measures the CPU time per request with each kind of authentication, compared with none.

Only the sender's CPU time is measured, with cached credentials and a receiver in another process. The kinds alternate,
and the result is the median of the rounds. The benchmark re-executes itself in a loopback-only network namespace.
"""

import asyncio
import os
import statistics
import tempfile
import time
from pathlib import Path
from typing import Annotated

import uvloop

from benchmarks.catalog import Figures
from benchmarks.kit.counting_receiver import receiver
from relay.http.sender import Sender
from relay.model.delivery import Response
from relay.model.destination import AwsIdentity, Destination, GoogleIdentity, StaticAuth
from relay.operator.direct_delivery import synthetic_job
from relay.rules.requests.headers import build_headers
from tests.support.fake_clouds import FakeAws, FakeGoogle
from tests.support.offline import cloud_and_proxy_variables, has_only_loopback, reexec_offline

KINDS = {
    "none": None,
    "bearer": StaticAuth("Bearer", "t" * 800),
    "google": GoogleIdentity("https://shop.example"),
    "aws": AwsIdentity("lambda"),
}
IN_FLIGHT, ROUNDS = 32, 5


async def _us_per_request(sender: Sender, destination: Destination, requests: int, body_bytes: int) -> float:
    job, numbers = synthetic_job(destination.name, "order.paid", "x" * body_bytes), iter(range(requests))

    async def work() -> None:
        for _ in numbers:
            response = await sender.send(destination, build_headers(job, destination, int(time.time())), job.body)
            assert isinstance(response, Response), response

    before_s = time.thread_time()  # excludes the threads of the fake token servers
    await asyncio.gather(*(work() for _ in range(IN_FLIGHT)))
    return 1e6 * (time.thread_time() - before_s) / requests


async def _by_kind(url: str, requests: int, body_bytes: int) -> dict[str, float]:
    kinds = [
        Destination(name, url, auth=auth, headers=(("Authorization", ""),) if auth else ())
        for name, auth in KINDS.items()
    ]
    async with Sender() as sender:
        rounds = [
            {each.name: await _us_per_request(sender, each, requests, body_bytes) for each in kinds}
            for _ in range(1 + ROUNDS)
        ]
    # Skip the first round, which fetches the credentials.
    return {name: round(statistics.median(costs[name] for costs in rounds[1:]), 1) for name in KINDS}


def measure(
    *,
    requests: Annotated[int, "requests per round"] = 5_000,
    body_bytes: Annotated[int, "size of each request body"] = 500,
) -> Figures:
    """Prints the CPU time per request in µs for each kind of authentication."""
    if not has_only_loopback():
        reexec_offline()
    with tempfile.TemporaryDirectory() as folder, receiver(0) as url:
        aws, google = FakeAws(Path(folder)), FakeGoogle(Path(folder))
        aws.fixed = "t" * 800  # about as long as a real session token
        for name in cloud_and_proxy_variables():
            del os.environ[name]
        missing_files = dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"), f"{folder}/none")
        os.environ |= aws.environment | google.environment | missing_files | {"AWS_EC2_METADATA_DISABLED": "true"}
        found = uvloop.run(_by_kind(url, requests, body_bytes))
    print(f"Auth{'µs per request':>18}{'added':>8}")
    for name, us in found.items():
        print(f"{name:8}{us:14.0f}{us - found['none']:+8.0f}")
    return {"request_cpu_us": found}
