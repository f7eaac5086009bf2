"""The mutation definitions still match the source code and the tests."""

import pytest

from tests.stress.mutation import runner
from tests.stress.mutation.mutations import Mutation, Replacement, load_mutations, mechanism_mutations, mechanism_tests
from tests.support.git import git
from tests.support.markdown import ROOT, text

each_fault = pytest.mark.parametrize("fault", [*load_mutations(), *mechanism_mutations()], ids=lambda fault: fault.name)


@each_fault
def test_each_mutation_pattern_occurs_exactly_once_in_its_file(fault: Mutation) -> None:
    assert fault.replace
    for each in fault.replace:
        assert each.applied(ROOT) != text(each.file)


@each_fault
def test_each_mutation_refers_to_an_existing_test(fault: Mutation) -> None:
    for file, _, name in (word.partition("::") for word in fault.check if word.startswith("tests/")):
        assert f"def {name.partition('[')[0]}" in text(file)


def test_each_documented_scheduler_mechanism_has_a_mutation() -> None:
    assert [each.check[-1] for each in mechanism_mutations()] == list(mechanism_tests().values())


@pytest.mark.parametrize(
    ("old", "program", "expected"),
    [
        ("__version__ =", "import relay; raise SystemExit(relay.fault)", "caught"),
        ("__version__ =", "import relay; print(relay.fault)", "NOT CAUGHT: the check passed"),
        ("__version__ =", "import relay; relay.other", "NOT CAUGHT: the check failed without printing"),
        ("no such text", "", "NOT PLANTED"),
    ],
    ids=["caught", "passed", "another failure", "outdated"],
)
@pytest.mark.long
@pytest.mark.needs("git")
def test_mutation_is_caught_only_if_the_check_fails_with_the_expected_text(
    old: str, program: str, expected: str
) -> None:
    git(ROOT, "rev-parse", "HEAD")  # Copying the source tree requires a git checkout.
    edit = Replacement("relay/__init__.py", old, "fault = __version__ = 'it is planted'; _ =")
    assert runner.run_mutation(Mutation("name", "mistake", [edit], ["-c", program], "it is planted")).startswith(
        expected
    )
    assert "it is planted" not in text(edit.file)
