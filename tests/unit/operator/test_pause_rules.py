"""No sequence of commands for all databases shortens a database's own pause."""

import itertools
from datetime import UTC, datetime

import pytest

from relay.operator.destinations.pause_rules import Pause, Pauses, after_pause, after_resume_all

SOON, LATER = datetime(2030, 1, 1, tzinfo=UTC), datetime(2030, 1, 2, tzinfo=UTC)
ENDS = (SOON, LATER, None)


@pytest.mark.parametrize("until", ENDS)
def test_own_pause_survives_every_sequence_of_commands_for_all_databases(until):
    own = Pause("corrupt", until, "own")
    for steps in itertools.product([*ENDS, "resume"], repeat=3):
        pauses, in_force = Pauses(own), [own]
        for step in steps:
            if step == "resume":
                pauses, in_force = after_resume_all(pauses), [own]
            else:
                in_force.append(Pause("deploy", step, "shared"))
                pauses = after_pause(pauses, in_force[-1])
            assert pauses.current.until == max((each.until for each in in_force), key=ENDS.index)
        assert after_resume_all(pauses) == Pauses(own)


@pytest.mark.parametrize(("until", "is_covered"), [(SOON, False), (LATER, True), (None, True)])
def test_named_pause_takes_effect_and_keeps_a_shared_pause_that_it_does_not_shorten(until, is_covered):
    shared, own = Pause("deploy", LATER, "shared"), Pause("corrupt", until, "own")
    assert after_pause(Pauses(shared), own) == Pauses(own, shared if is_covered else None)


@pytest.mark.parametrize("until", [SOON, None])
def test_reason_that_looks_like_an_end_time_is_stored_unchanged(until):
    pause = Pause("closed (until Monday)", until, "own")
    assert Pause.from_text(pause.text, until, "own") == pause
