"""Mutation tests: each entry of mutations.toml, and each disabled scheduler mechanism, must fail its check."""

import pytest

from tests.stress.mutation.mutations import Mutation, load_mutations, mechanism_mutations
from tests.stress.mutation.runner import CAUGHT, run_mutation


@pytest.mark.parametrize(
    "fault",
    [pytest.param(each, id=each.name, marks=[pytest.mark.long] if each.long else []) for each in load_mutations()],
)
def test_mutation_is_caught_by_its_check(fault: Mutation) -> None:
    assert run_mutation(fault) == CAUGHT, fault.mistake


@pytest.mark.parametrize("fault", mechanism_mutations(), ids=lambda fault: fault.name)
def test_disabling_a_scheduler_mechanism_makes_the_test_for_that_mechanism_fail(fault: Mutation) -> None:
    assert run_mutation(fault) == CAUGHT, fault.mistake
