"""Each fault of faults.toml is caught by the check that its entry names, and each missing mechanism by its test."""

import pytest

from tests.stress.planted.faults import Fault, faults, switched_off
from tests.stress.planted.planting import CAUGHT, verdict


@pytest.mark.parametrize(
    "fault", [pytest.param(each, id=each.name, marks=[pytest.mark.long] if each.long else []) for each in faults()]
)
def test_the_fault_is_caught(fault: Fault) -> None:
    assert verdict(fault) == CAUGHT, fault.mistake


@pytest.mark.parametrize("fault", switched_off(), ids=lambda fault: fault.name)
def test_the_test_of_a_mechanism_fails_without_it(fault: Fault) -> None:
    assert verdict(fault) == CAUGHT, fault.mistake
