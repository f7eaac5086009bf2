"""`make bodies`: the CPU time of making a job's body, beside that of a filter on the same payload.

The sides take turns, and the median of the turns counts. A step is the work between two chances for other deliveries.
"""

import argparse
import json
import statistics
import time
from collections.abc import Callable, Iterator

from relay.model.delivery import Job
from relay.model.destination import RequestForm
from relay.operator.direct_delivery import unstored_job
from relay.rules.matching.filter_syntax import parse_filter
from relay.rules.matching.filters import evaluate
from relay.rules.requests.body import shaped
from relay.rules.requests.body_syntax import parse_body

TURNS = 9
MIB = 1 << 20
ITEM = '{"sku": "A-100", "count": 2, "price": 19.99, "gift": false}'
FILTER = parse_filter({"path": "$.row.id", "eq": 42})
BODIES = {
    "one value": {"text": "Order {$.row.id} is paid"},
    "the row": "{$.row}",
    "SQS": {"a": "{payload_text}", "b": "{topic}", "c": "{idempotency_key_sha256}"},
}


def _order(item: str, size: int) -> str:
    items = ", ".join([item] * ((size - 60) // (len(item) + 2)))
    return f'{{"op": "updated", "row": {{"id": 42, "items": [{items}]}}}}'


PAYLOADS = {
    "500 bytes": _order(ITEM, 500),
    "1 MiB": _order(ITEM, MIB),
    "1 MiB, 800 levels deep": _order("[" * 800 + "]" * 800, MIB),
    "1 MiB, 75,000 keys": json.dumps({"row": {f"k{n}": n % 10 for n in range(75_000)} | {"id": 42}}),
}

Side = Callable[[Job], Iterator[None]]


def _filter(job: Job) -> Iterator[None]:
    assert evaluate(FILTER, job.body)
    yield


def _body(written: object) -> Side:
    form = RequestForm("*", body=parse_body(written))
    return lambda job: shaped(job, form, "")


def _ms(side: Side, job: Job) -> tuple[float, float]:
    """Returns the time of one job, and that of its longest step."""
    jobs = 1 + 200_000 // len(job.body)
    total_s = longest_s = 0.0
    for _ in range(jobs):
        marks = [time.thread_time(), *(time.thread_time() for _ in side(job)), time.thread_time()]
        total_s += marks[-1] - marks[0]
        longest_s += max(map(float.__sub__, marks[1:], marks))
    return 1e3 * total_s / jobs, 1e3 * longest_s / jobs


def main() -> None:
    """Prints ms of CPU time for each job, and for its longest step; the last line is JSON where asked."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    sides = {"filter": _filter, **{name: _body(written) for name, written in BODIES.items()}}
    found = {}
    print(f"{'ms a job (longest step)':24}", *(f"{name:>18}" for name in sides))
    for payload, text in PAYLOADS.items():
        job = unstored_job("bench", "orders.updated", text)
        turns = [{name: _ms(side, job) for name, side in sides.items()} for _ in range(TURNS)]
        found[payload] = {
            name: [statistics.median(each) for each in zip(*(turn[name] for turn in turns), strict=True)]
            for name in sides
        }
        print(f"{payload:24}", *(f"{f'{total:.3g} ({step:.3g})':>18}" for total, step in found[payload].values()))
    if arguments.json:
        print(json.dumps({"job_and_longest_step_cpu_ms": found}))


if __name__ == "__main__":
    main()
