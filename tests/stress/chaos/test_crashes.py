"""A 60-second chaos run on a single database that never sleeps. Every third fault is a PostgreSQL crash."""


def test_guarantees_hold_and_claims_survive_postgresql_crashes(chaos, seed):
    chaos(seed, seconds=60, without=["databases", "sleep", "until_idle"], allows_late=True)
