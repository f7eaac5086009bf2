"""Settings for a test that waits until a lease has expired."""

DEADLINE_S = 3
#: The `replica` configuration section, with the shortest lease that DEADLINE_S allows.
SHORT_LEASE = {"lease_s": 8.5, "drain_s": 8.5, "termination_grace_s": 20, "poll_s": 0.5}
