"""The producer impact check accepts the documented lock waits and detects a violation of each bound."""

from collections import Counter
from typing import Any

import pytest

from tests.stress.producer_impact.bounds import LockWait, Observations, find_violations
from tests.stress.producer_impact.monitor import read_log


def logged(waiter: str, lock: str, holder: str, ms: float) -> list[str]:
    """Returns the violations for a PostgreSQL log that contains a single lock wait."""
    own = {"pid": 2, "application_name": waiter}
    entries = [
        {"pid": 1, "message": f"connection authorized: user=a database=b application_name={holder}"},
        {
            **own,
            "message": f"process 2 still waiting for ShareLock on {lock} after 1.1 ms",
            "detail": "Process holding the lock: 1. Wait queue: 2.",
        },
        {**own, "message": f"process 2 acquired ShareLock on {lock} after {ms} ms"},
    ]
    read_log(entries, observed := Observations(samples=1))
    return find_violations(observed, commit_ms=10)


@pytest.mark.parametrize(
    ("waiter", "lock", "holder", "ms", "is_allowed"),
    [
        ("shop captured", "transaction 7", "relay capture", 100, True),
        ("shop captured", "transaction 7", "relay capture", 600, False),
        ("shop captured", "transaction 7", "relay one", 2, False),
        ("shop topic", "transaction 7", "relay capture", 2, False),
        ("shop topic", "transaction 7", "shop tenant", 600, True),
        ("shop topic", "extension of relation 5 of database 6", "relay one", 2, True),
        ("shop topic", "relation 5 of database 6", "relay one", 2, False),
        ("shop ordered", "advisory lock [6,1,2,1]", "relay one", 2, False),
    ],
)
def test_logged_lock_wait_is_allowed_only_within_a_documented_bound(
    waiter: str, lock: str, holder: str, ms: float, *, is_allowed: bool
) -> None:
    assert (logged(waiter, lock, holder, ms) == []) == is_allowed


@pytest.mark.parametrize(
    "seen",
    [
        {"sampled": Counter([LockWait("shop topic", "tuple", "relay one")])},
        {"notify_in_change": 1},
        {"notify_in_trigger": 26},
        {"connections": 9},
        {"oldest_s": 6.0},
        {"temporary_bytes": 1},
    ],
)
def test_each_observation_beyond_its_bound_is_reported(seen: dict[str, Any]) -> None:
    assert len(find_violations(Observations(samples=100, **seen), commit_ms=10)) == 1
