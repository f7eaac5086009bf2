"""What must hold beside a storm of handshakes."""

from benchmarks.https.storms import Weather

#: The p99 of a quiet destination is less than the CPU time of so many new connections.
CONNECTIONS = 100
# A replica beats every 5 s and renews its leases of 60 s every 20 s. Each loop adds up to a half as jitter.
_OLDEST_BEAT_S, _SHORTEST_LEASE_S = 10.0, 25.0
# A health check is a single sample, and Kubernetes gives it a second by default.
_SLOWEST_HEALTH_CHECK_MS = 1_000


def faults(name: str, storm: Weather, new_connection_ms: float) -> list[str]:
    """A sentence for each limit that the storm has broken."""
    most_ms = CONNECTIONS * new_connection_ms
    checks = {
        f"the quiet destination's p99 is {storm.p99_ms} ms, more than {most_ms:.0f}": storm.p99_ms >= most_ms,
        f"a health check took {storm.slowest_health_check_ms} ms": (
            storm.slowest_health_check_ms > _SLOWEST_HEALTH_CHECK_MS
        ),
        f"the last beat was {storm.oldest_beat_s} s old": storm.oldest_beat_s > _OLDEST_BEAT_S,
        f"a lease had only {storm.shortest_lease_s} s left": storm.shortest_lease_s < _SHORTEST_LEASE_S,
        f"{storm.lost} jobs were lost": storm.lost != 0,
        f"{storm.failed} attempts or endpoints have failed": storm.failed > 0,
    }
    return [f"beside the storm of {name}, {sentence}" for sentence, broken in checks.items() if broken]
