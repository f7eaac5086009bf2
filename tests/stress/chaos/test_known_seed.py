"""The chaos run of the gate. It limits no time, and its seed is the same every time."""


def test_the_promises_hold_under_the_faults_of_the_first_seed(chaos):
    chaos(1, with_=["held", "timers"], without=["distance", "slow_commits"], allows_late=True)
