"""Generates random failure scenarios, and measures the results that are used to compare two retry designs."""

import math
import random
from statistics import fmean
from typing import NamedTuple

from tests.support.failure_scenarios import REPLIES, FailureScenario, burst, random_inserts
from tests.unit.engine.recovery_simulation import simulate_recovery


class Result(NamedTuple):
    """The measurements of one scenario.

    `last_s` is the time from the receiver's recovery until the last waiting job was delivered, and `is_late` is whether
    that time exceeded its limit. `mean_s` is the mean wait of the deliverable jobs.
    """

    last_s: float
    mean_s: float
    requests: int
    is_late: bool

    def is_clearly_later_than(self, twin):
        return self.last_s > 1.25 * twin.last_s + 90 or self.mean_s > 1.25 * twin.mean_s + 20


def drawn(seed):
    """Returns a random scenario, the time at which its simulation ends, and the number of replicas.

    Changing this function invalidates the baseline results in random_troubles_1_11_2.csv.
    """
    rng = random.Random(seed)
    length_s = rng.choice([40, 150, 400, 600, 1_800, 7_200])
    every_s, entities = rng.choice([3, 10, 60, 300]) * max(1, length_s / 1_200), rng.choice([0, 0, 3, 20])

    def keyed(jobs, first):
        return [each._replace(entity=first + rng.randrange(entities)) for each in jobs] if entities else jobs

    jobs, repaired_s = keyed(random_inserts(every_s, length_s + 420, rng) + burst(125), 0), 120 + length_s
    reply, kind = rng.choice(REPLIES), rng.choice(["outage", "outage", "returns", "part", "part", "outage and bad"])
    fields = {"flaky": rng.choice([0, 0, 0.05, 0.3])}
    if kind == "part":
        at_once = burst(121, rng.choice([1, 5]), is_bad=True)
        jobs += keyed(at_once + random_inserts(every_s * rng.choice([2, 10, 1e9]), repaired_s, rng, is_bad=True), 100)
        fields |= {"bad": reply, "bad_until_s": repaired_s}
    else:
        halves = (120, 120 + length_s / 2), (160 + length_s / 2, 160 + length_s)
        fields |= {"down": reply, "outages": halves if kind == "returns" else ((120, repaired_s),)}
    if kind == "outage and bad":
        jobs += burst(10, rng.choice([1, 10, 100]), is_bad=True)
        fields["bad"] = rng.choice(REPLIES)
    return FailureScenario(jobs, **fields), repaired_s + max(1_500, length_s), rng.choice([1, 2, 3])


def run_seed(seed):
    trouble, end_s, replicas = drawn(seed)
    receiver = simulate_recovery(trouble, end_s, replicas=replicas, seed=seed)
    curable = [
        (job.at_s, min(at_s, end_s))
        for job, at_s in zip(trouble.inserts, receiver.accepted_s, strict=True)
        if not job.is_bad or trouble.bad_until_s < math.inf
    ]
    last_s = max(at_s for from_s, at_s in curable if from_s < trouble.repaired_s) - trouble.repaired_s
    mean_s = fmean(at_s - from_s for from_s, at_s in curable)
    is_late = last_s > (105 if trouble.repaired_s < 800 else 360)
    return Result(last_s, mean_s, sum(map(len, receiver.requests_s)), is_late)
