"""How the payload budget is divided among destinations. The tests play the part of the claims and the receivers."""

import random

import pytest

from relay.engine.flow.fair_slots import FairSlots, SlotAllocation
from relay.engine.flow.payload_budget import MIN_BYTES, PayloadAccount, PayloadBudget

MIB = 1 << 20
SLOTS = 16
HUNG_HISTORIES = pytest.mark.parametrize("hung_latency_s", [None, 0.1, 5.0], ids=["no history", "was fast", "was slow"])


class Memory:
    """A payload budget whose destinations each have an endless backlog of jobs of one size."""

    def __init__(self, size_mib, ceiling_mib, **options):
        self.budget = PayloadBudget(size_mib * MIB, ceiling_mib * MIB, **options)
        self.now_s = 100.0
        self.accounts, self.job_bytes, self.woken = {}, {}, []
        self._slots = FairSlots(10_000)

    def add(self, name, job_bytes, latency_s=None):
        self.accounts[name], self.job_bytes[name] = PayloadAccount(SlotAllocation(name)), job_bytes
        if latency_s is not None:
            self.respond(name, latency_s)
        return name

    def add_hung(self, count, job_bytes=MIB, latency_s=None):
        """Adds destinations that never finish a request. `latency_s` is that of an earlier response."""
        names = [self.add(f"hung-{len(self.accounts)}", job_bytes, latency_s) for _ in range(count)]
        self.now_s += 0.01
        for start in range(0, count, 50):
            self.claim(*names[start : start + 50], slots=1)
        self.claim_woken()
        self.now_s += 0.01
        return names

    def respond(self, name, latency_s):
        self._slots.record(self.accounts[name].allocation, "healthy", self.now_s, latency_s)

    def limits(self, *names):
        return self.budget.claim_limits([self.accounts[name] for name in names], self.now_s)

    def in_flight(self, name):
        return self.accounts[name].in_use // self.job_bytes[name]

    def claim(self, *names, slots=SLOTS):
        needed = {}
        for name, limit in zip(names, self.limits(*names), strict=True):
            free, size = max(0, slots - self.in_flight(name)), self.job_bytes[name]
            self.budget.count(self.accounts[name], min(free, limit // size) * size)
            needed[name] = size if limit // size < free else 0
        for name in names:
            self.budget.end_claim(self.accounts[name], needed[name], self.woken.append, self.now_s)

    def claim_woken(self):
        while self.woken:
            names, self.woken[:50] = list(dict.fromkeys(self.woken[:50])), []
            self.claim(*names, slots=1)

    def finish(self, name):
        self.budget.count(self.accounts[name], -self.accounts[name].in_use)
        self.budget.admit(self.now_s)

    def concurrency(self, name):
        """Returns how many requests the destination reaches by claiming repeatedly."""
        for _ in range(SLOTS):
            self.claim(name)
            self.claim_woken()
        return self.in_flight(name)


def test_claim_splits_half_of_the_payload_budget_equally_among_destinations():
    memory = Memory(8, 1_000)
    # The last quarter is reserved.
    assert memory.limits(memory.add("shop", 1), memory.add("mail", 1)) == [1.5 * MIB, 1.5 * MIB]


def test_concurrent_claims_split_the_free_budget():
    memory = Memory(64, 1_000)
    memory.budget.running_claims = 4
    assert memory.limits(memory.add("shop", 1, 0.1)) == [6 * MIB]


def test_first_claims_on_four_databases_together_fit_the_ceiling_with_a_margin():
    memory, fetched = Memory(152, 152, multiple_databases=True), 0
    memory.add("shop", MIB)
    for memory.budget.running_claims in range(1, 5):
        fetched += sum(memory.limits("shop"))
    assert fetched <= memory.budget.ceiling // 3


def test_single_slow_destination_gets_half_of_the_budget():
    memory = Memory(16, 16)
    assert memory.concurrency(memory.add("slow", MIB, 5.0)) in {7, 8, 9}


def test_memory_limit_that_fits_the_budget_does_not_limit_a_single_slow_destination():
    def ramp(ceiling_mib):
        memory = Memory(64, ceiling_mib)
        name = memory.add("shop", MIB, 2.0)
        return [memory.claim(name, slots=64) or memory.in_flight(name) for _ in range(4)]

    assert ramp(64) == ramp(10_000)


def test_destination_that_hangs_from_the_start_leaves_memory_for_a_slow_destination():
    memory = Memory(28, 28)
    memory.concurrency(memory.add("hung", MIB))
    memory.claim(name := memory.add("slow", 100_000, 2.0), slots=64)
    assert memory.in_flight(name) == 64


@pytest.mark.parametrize("latency_s", [None, 0.1], ids=["untried", "was fast"])
def test_quiet_destination_does_not_wait_while_hung_destinations_leave_a_third_of_the_memory(latency_s):
    memory = Memory(62, 124)
    name = memory.add("healthy", MIB, latency_s)
    memory.add_hung(80, latency_s=latency_s)
    memory.now_s += 3
    memory.claim(name, slots=1)
    memory.claim_woken()
    assert memory.in_flight(name) == 1


def test_every_destination_gets_one_job_beyond_the_budget_if_memory_is_plentiful():
    memory = Memory(8, 10_000)
    assert [memory.in_flight(name) for name in memory.add_hung(400)] == [1] * 400


@pytest.mark.parametrize("job_bytes", [20_000, 200_000, MIB])
@pytest.mark.parametrize("latency_s", [None, 0.1, 5.0], ids=["untried", "prompt", "slow"])
def test_hung_destinations_stay_within_the_ceiling(job_bytes, latency_s):
    memory = Memory(12, 12)
    memory.add_hung(1_000, job_bytes, latency_s)
    assert 5 * MIB <= memory.budget.in_use <= 13 * MIB


@pytest.mark.parametrize(("size_mib", "ceiling_mib"), [(8, 12), (62, 62), (8, 10_000)])
@pytest.mark.parametrize("latency_s", [None, 0.1, 5.0], ids=["untried", "prompt", "slow"])
def test_small_jobs_use_every_slot_next_to_hung_destinations(size_mib, ceiling_mib, latency_s):
    memory = Memory(size_mib, ceiling_mib)
    memory.add_hung(400)
    assert memory.concurrency(memory.add("healthy", 4_000, latency_s)) == SLOTS


@pytest.mark.parametrize(("size_mib", "ceiling_mib", "expected"), [(8, 12, 5), (62, 62, SLOTS), (128, 10_000, SLOTS)])
@HUNG_HISTORIES
def test_prompt_destination_sends_200_kb_jobs_concurrently_next_to_hung_destinations(
    size_mib, ceiling_mib, expected, hung_latency_s
):
    memory = Memory(size_mib, ceiling_mib)
    memory.add_hung(400, latency_s=hung_latency_s)
    assert memory.concurrency(memory.add("healthy", 200_000, 0.1)) >= expected


@pytest.mark.parametrize(("job_bytes", "latency_s"), [(200_000, None), (MIB, 0.1)], ids=["untried", "prompt"])
@HUNG_HISTORIES
def test_healthy_destination_does_not_wait_for_hung_destinations(job_bytes, latency_s, hung_latency_s):
    memory = Memory(8, 12)
    memory.add_hung(400, latency_s=hung_latency_s)
    assert memory.concurrency(memory.add("healthy", job_bytes, latency_s)) >= 1


@pytest.mark.parametrize("idle_s", [0, 5], ids=["busy", "idle"])
def test_slow_destination_does_not_wait_for_untried_destinations_that_hang(idle_s):
    memory = Memory(8, 12)
    memory.add_hung(400)
    memory.add("slow", MIB, 1.2)
    memory.now_s += idle_s
    assert memory.concurrency("slow") >= 1


def test_untried_destination_does_not_wait_for_slow_destinations():
    memory = Memory(8, 12)
    memory.add_hung(400, latency_s=5.0)
    assert memory.concurrency(memory.add("new", MIB)) >= 1


def test_success_before_payloads_accumulated_gives_no_access_to_the_reserve():
    memory = Memory(62, 62)
    memory.add_hung(400, latency_s=0.1)
    assert memory.budget.in_use <= 48 * MIB


def test_destination_that_stops_responding_loses_the_reserve():
    memory = Memory(62, 62)
    memory.add_hung(400)
    memory.claim(name := memory.add("healthy", MIB, 0.1), slots=1)
    memory.now_s += 1.5
    assert memory.concurrency(name) < SLOTS // 2


def test_newest_untried_destination_gets_the_first_memory_that_is_freed():
    memory = Memory(12, 12)
    first, *_ = memory.add_hung(400)
    memory.claim(name := memory.add("new", MIB))
    memory.finish(first)
    assert memory.woken == [name]


def test_unused_grants_expire():
    memory = Memory(12, 12)
    for name in memory.add_hung(400):
        memory.finish(name)
    unused, memory.woken[:] = set(memory.woken), []
    memory.now_s += 3
    memory.budget.admit(memory.now_s)
    assert memory.woken
    assert unused.isdisjoint(memory.woken)


def test_removed_destination_gets_no_grant():
    memory = Memory(12, 12)
    first, *_, last = memory.add_hung(400)
    memory.budget.forget(memory.accounts[last])
    memory.finish(first)
    assert len(memory.woken) == 1
    assert last not in memory.woken


def test_chaining_takes_a_job_of_any_size_while_there_is_room():
    memory = Memory(8, 12)
    account = memory.accounts[memory.add("shop", MIB, 0.1)]
    assert memory.budget.chain_limits([account], memory.now_s)[0] >= MIB


def test_chaining_takes_only_small_jobs_while_other_destinations_wait_for_memory():
    memory = Memory(62, 62)
    memory.add_hung(400, latency_s=5.0)
    account = memory.accounts[memory.add("shop", MIB, 5.0)]
    assert MIN_BYTES <= memory.budget.chain_limits([account], memory.now_s)[0] < MIB


@pytest.mark.parametrize("seed", range(5))
def test_no_destination_starves_while_prompt_destinations_fill_the_memory(seed):
    rng, memory = random.Random(seed), Memory(8, 12)
    latencies_s = {memory.add(f"busy-{n}", 250_000, 0.1): 0.1 for n in range(60)}
    for number in range(30):
        latency_s = rng.choice([None, 0.1, 5.0])
        latencies_s[memory.add(f"other-{number}", rng.choice([300_000, MIB]), latency_s)] = latency_s
    delivered = set()
    for _ in range(3_000):
        memory.now_s += 0.001
        name = rng.choice(list(latencies_s))
        if memory.in_flight(name):
            delivered.add(name)
            memory.respond(name, latencies_s[name] or 0.1)
            memory.finish(name)
        memory.claim(name)
        memory.claim_woken()
        assert memory.budget.in_use <= 13 * MIB
        if len(delivered) == len(latencies_s):
            return
    pytest.fail(f"starved: {sorted(set(latencies_s) - delivered)}")
