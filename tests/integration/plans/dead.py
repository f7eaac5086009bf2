"""Parameters for the query plan tests of the statements for dead letters and other bulk operations."""

from relay.database.statements import Parameters

LANES = [f"order-{n}" for n in range(100)]
ARRIVALS = {"destinations": ["billing"] * 100, "entity_keys": LANES, "ids": [1] * 100, "after_positions": [1] * 100}
CASES: dict[str, Parameters] = {
    "job_summaries": {"ids": [*range(1, 101)], "max_ages_s": "{}"},
    "erased_among": {"ids": [*range(1, 101)]},
    "moved_among": {"ids": [*range(1, 101)]},
    "count_behind": {"ids": [*range(1, 101)], "cap": 1000},
    "job_at_position": {"positions": [*range(1, 101)]},
    "lock_lanes": {"destinations": ["billing"] * 100, "entity_keys": LANES},
    "discard": {
        "ids": [*range(1, 101)],
        "destinations": ["billing"] * 100,
        "statuses": ["dead"],
        "verb": "discard",
        "actor": "test",
        "why": None,
    },
    "redrive": {"ids": [*range(1, 101)], "actor": "test", "why": None, "force": True},
    "routable": {"after": 0, "batch_size": 100, "topic": None, "predict": True},
    "retry_ranges": {"after_destination": "", "after_priority": -1, "after_retry": False, "only": None, "cap": 100},
    "count_selected": {"ids": [*range(1, 101)], "max_ages_s": "{}"},
    "dead_groups": {"ids": [*range(1, 101)]},
    "retries": {
        "destination": "billing",
        "priority": 1,
        "after_run_at": "-infinity",
        "after_id": 0,
        "batch_size": 100,
        "started_at": "infinity",
    },
    "retry": {"ids": [*range(10_201, 10_301)], "actor": "test", "why": None, "reset_attempts": True},
    "erase": {
        "ids": [*range(5_201, 5_301)],
        "destinations": ["billing"] * 100,
        "discard": True,
        "actor": "test",
        "why": None,
    },
    "route": {"ids": [*range(101, 201)], "force": False, "actor": "test", "why": None},
    "lock_unrouted": {"ids": [*range(101, 201)]},
    "hold_arrivals": {**ARRIVALS, "hold_s": 30.0},
    "check_arrivals": {
        **ARRIVALS,
        "ids": [*range(201, 301)],
        "positions": [*range(201, 301)],
        "job_counts": [1] * 100,
        "run_ats": ["2020-01-01Z"] * 100,
    },
}
