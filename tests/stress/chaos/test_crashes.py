"""With faults for a minute, a crash of a single database that is always awake must have forgotten a claim."""


def test_the_promises_hold_when_a_crash_forgets_claims(chaos, seed):
    chaos(seed, seconds=60, without=["databases", "sleep", "until_idle"], allows_late=True)
