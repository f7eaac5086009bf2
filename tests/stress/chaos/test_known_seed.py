"""The chaos run for CI: it uses a fixed seed and makes no timing assertions."""


def test_guarantees_hold_in_a_chaos_run_with_a_fixed_seed(chaos):
    chaos(1, with_=["held", "timers"], without=["distance", "slow_commits"], allows_late=True)
