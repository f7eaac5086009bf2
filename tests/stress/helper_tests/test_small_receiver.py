"""The small receiver of the chaos run has the capacity that the oracle assumes."""

import pytest

from tests.stress.chaos.capacity import Capacity


@pytest.mark.parametrize(("at_once", "of_a_burst"), [(True, 2), (False, 20)])
def test_small_receiver_rejects_the_part_of_a_burst_above_its_capacity(at_once, of_a_burst):
    capacity = Capacity(20, at_once=at_once)
    assert sum(capacity.takes(0.0) for _ in range(30)) == of_a_burst


@pytest.mark.parametrize("at_once", [True, False])
def test_rejected_requests_do_not_consume_receiver_capacity(at_once):
    capacity = Capacity(20, at_once=at_once)
    assert sum(capacity.takes(ms / 1000) for ms in range(10_000)) == pytest.approx(200, abs=2)
