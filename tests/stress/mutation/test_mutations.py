"""Each fault of mutations.toml is caught by the check that its entry names, and each missing mechanism by its test."""

import pytest

from tests.stress.mutation.mutations import Mutation, load_mutations, mechanism_mutations
from tests.stress.mutation.runner import CAUGHT, run_mutation


@pytest.mark.parametrize(
    "fault",
    [pytest.param(each, id=each.name, marks=[pytest.mark.long] if each.long else []) for each in load_mutations()],
)
def test_the_fault_is_caught(fault: Mutation) -> None:
    assert run_mutation(fault) == CAUGHT, fault.mistake


@pytest.mark.parametrize("fault", mechanism_mutations(), ids=lambda fault: fault.name)
def test_the_test_of_a_mechanism_fails_without_it(fault: Mutation) -> None:
    assert run_mutation(fault) == CAUGHT, fault.mistake
