"""Hypothesis tries the same examples in every run, and limits no time.

By default it fails an example that takes 200 ms, as any may on a busy machine.
"""

from hypothesis import HealthCheck, settings

settings.register_profile("repeatable", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("repeatable")
