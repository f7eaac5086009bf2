"""Each fault of faults.toml is caught by the check that its entry names."""

import pytest

from tests.stress.planted.faults import Fault, faults
from tests.stress.planted.planting import CAUGHT, verdict


@pytest.mark.parametrize(
    "fault", [pytest.param(each, id=each.name, marks=[pytest.mark.long] if each.long else []) for each in faults()]
)
def test_the_fault_is_caught(fault: Fault) -> None:
    assert verdict(fault) == CAUGHT, fault.mistake
