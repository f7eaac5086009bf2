"""What a benchmark may not fall below, whatever the machine: reads what `make bench JSON=1` prints, and repeats it.

Ratios and counts only. Ratios of CPU time are held to what is far from noise, the one to the bare loop as the median
of pairs measured side by side (between 1.7 and 2.1 on a quiet machine; PostgreSQL is a third process on its two
cores, so a busy one slows the relay more than the loop); counts to the baseline below, which changes only together with
what it counts.
"""

import functools
import json
import operator
import sys
from collections.abc import Mapping
from typing import Any

from tests.support.baseline import BASELINE

# A dotted name is a nested figure. Tighten a bound when the relay improves.
FLOORS = {
    "pg_cpu_vs_textbook": 4.0,
    "pg_cpu_vs_textbook_ordered": 3.0,
    "pg_cpu_vs_lean_textbook": 2.0,
    "deliveries_per_cpu_s_vs_bare": 1.0,
}
PAIRS_FLOOR = 3
# Deliveries with the same client CPU time, relative to a peer's; a peer without a floor of its own has the first.
PEERS_FLOOR = 1.5
PEERS_FLOORS = {"graphile-worker": 0.9, "pg-boss": 1.2}
FLATNESS_CEILING = 1.5
# What an INSERT may cost its producer; `python -m benchmarks.insert` checks these alone.
_TIMES_TEXTBOOK = {"destination": 3.0, "topic": 4.0, "three_subscribers": 8.0}
# A batch with `destination` costs as much as at schema 32, so its limit leaves room for the noise of the measurement.
_BATCHES = {"destination": 1.1, "topic": 1.0, "three_subscribers": 1.0}
INSERT_CEILINGS = {
    **{f"insert_vs_textbook.{case}{size}": most for size in ("", "_5000") for case, most in _TIMES_TEXTBOOK.items()},
    **{f"batch_vs_schema_32.{how}_{case}": most for how in ("multi_row", "copy") for case, most in _BATCHES.items()},
}
CEILINGS = {
    **INSERT_CEILINGS,
    # Of 5,000 destinations with nothing to do beside 10: a replica all but sleeps, and a page is in proportion.
    "idle_cpu_5000_vs_10": 8.0,
    "scrape_cpu_5000_vs_10": 500.0,
    # Usually 54, 2.4 and 1.0. One more sample of the gauges is 15 statements.
    "idle_statements_per_min": 70,
    "trickle.statements.relay": 4,
    "trickle.claims.relay": 2.5,
}


def figure(figures: Mapping[str, Any], name: str) -> Any:
    """The figure with this name; KeyError when it is missing."""
    return functools.reduce(operator.getitem, name.split("."), figures)


def above(figures: Mapping[str, Any], ceilings: Mapping[str, float]) -> list[str]:
    """A sentence for each figure that is above its ceiling; KeyError when one is missing."""
    return [
        f"{name} is {value}, more than {ceiling:g}"
        for name, ceiling in ceilings.items()
        if (value := figure(figures, name)) > ceiling
    ]


def faults(figures: Mapping[str, Any]) -> list[str]:
    """A sentence for each figure that is worse than it may be; KeyError when one is missing."""
    found = [
        f"{name} is {value}, less than {floor}"
        for name, floor in FLOORS.items()
        if (value := figure(figures, name)) < floor
    ]
    found += above(figures, CEILINGS)
    found += [
        f"the relay delivers {ratio} times what {peer} does with as much CPU, less than {floor}"
        for peer, ratio in figures["vs_peers"].items()
        if ratio < (floor := PEERS_FLOORS.get(peer, PEERS_FLOOR))
    ]
    found += [
        f"{name} is {value}, more than {most:g} times the baseline of {usual}"
        for name, (usual, most) in BASELINE.items()
        if (value := figure(figures, name)) > most * usual
    ]
    found += [
        f"a claim touches {ratio} times as many pages in this case: {case}; more than {FLATNESS_CEILING}"
        for case, ratio in figures["claim_buffers_flatness"].items()
        if ratio > FLATNESS_CEILING
    ]
    if figures["pairs"] < PAIRS_FLOOR:
        found.append(f"the relay was measured beside the bare loop {figures['pairs']} times, less than {PAIRS_FLOOR}")
    if not {"p50", "p99"} <= figures["idle_latency_ms"].keys():
        found.append("idle_latency_ms has no p50 and p99")
    if figures["duplicates"]:
        found.append(f"{figures['duplicates']} deliveries were made twice, and nothing was killed")
    return found


def main() -> int:
    """Judges the last line of standard input; the exit code is 1 for a fault."""
    line = "nothing"
    for line in sys.stdin:
        print(line, end="", flush=True)
    try:
        found = faults(json.loads(line))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        found = [f"the last line is not the benchmark's JSON object ({error!r}): {line.strip()[:200]}"]
    for fault in found:
        print(f"bench: {fault}", file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
