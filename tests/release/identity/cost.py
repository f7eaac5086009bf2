"""`make identity-cost`: the CPU time of one request with each kind of authentication, beside one without.

It is that of the sender, with credentials that it already has, to a receiver in another process. The kinds take turns,
and the median of the turns counts.
"""

import argparse
import asyncio
import json
import os
import statistics
import tempfile
import time
from pathlib import Path

import uvloop

from benchmarks.rig import receiver
from relay.http.sender import Sender
from relay.model.delivery import Answer
from relay.model.destination import AwsIdentity, Destination, FixedAuth, GoogleIdentity
from relay.operator.direct_delivery import unstored_job
from relay.rules.requests.headers import headers
from tests.release.identity.conftest import _FOREIGN  # importing it refuses a machine with a network
from tests.release.identity.stand_ins import AwsStandIn, GoogleStandIn

KINDS = {
    "none": None,
    "bearer": FixedAuth("Bearer", "t" * 800),
    "google": GoogleIdentity("https://shop.example"),
    "aws": AwsIdentity("lambda"),
}
IN_FLIGHT, TURNS = 32, 5


async def _us_per_request(sender: Sender, destination: Destination, requests: int, body_bytes: int) -> float:
    job, numbers = unstored_job(destination.name, "order.paid", "x" * body_bytes), iter(range(requests))

    async def work() -> None:
        for _ in numbers:
            answer = await sender.send(destination, headers(job, destination, int(time.time())), job.body)
            assert isinstance(answer, Answer), answer

    before_s = time.thread_time()  # without the threads of the stand-ins
    await asyncio.gather(*(work() for _ in range(IN_FLIGHT)))
    return 1e6 * (time.thread_time() - before_s) / requests


async def _measure(url: str, requests: int, body_bytes: int) -> dict[str, float]:
    kinds = [
        Destination(name, url, auth=auth, headers=(("Authorization", ""),) if auth else ())
        for name, auth in KINDS.items()
    ]
    async with Sender() as sender:
        turns = [
            {each.name: await _us_per_request(sender, each, requests, body_bytes) for each in kinds}
            for _ in range(1 + TURNS)
        ]
    # The first turn fetches the credentials.
    return {name: round(statistics.median(turn[name] for turn in turns[1:]), 1) for name in KINDS}


def main() -> None:
    """Prints µs of CPU time for each request; the last line is JSON where asked."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--requests", type=int, default=5_000, help="in each turn")
    parser.add_argument("--bytes", type=int, default=500, help="of the body")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, receiver(0) as url:
        aws, google = AwsStandIn(Path(folder)), GoogleStandIn(Path(folder))
        aws.fixed = "t" * 800  # about as long as a real session token
        for name in [name for name in os.environ if name.startswith(_FOREIGN) or name.lower().endswith("_proxy")]:
            del os.environ[name]
        nowhere = dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"), f"{folder}/none")
        os.environ |= aws.environment | google.environment | nowhere | {"AWS_EC2_METADATA_DISABLED": "true"}
        found = uvloop.run(_measure(url, arguments.requests, arguments.bytes))
    print(f"auth{'µs a request':>18}{'more':>8}")
    for name, us in found.items():
        print(f"{name:8}{us:14.0f}{us - found['none']:+8.0f}")
    if arguments.json:
        print(json.dumps({"request_cpu_us": found}))


if __name__ == "__main__":
    main()
