"""Faults for a minute at a single database that is always awake, of which every third is a crash of its server."""


def test_the_promises_hold_and_no_crash_forgets_a_claim(chaos, seed):
    chaos(seed, seconds=60, without=["databases", "sleep", "until_idle"], allows_late=True)
