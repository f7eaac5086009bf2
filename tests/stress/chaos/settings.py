"""The configuration of an installation, apart from its databases and ports."""

from pathlib import Path

from tests.stress.chaos import captures, tenants
from tests.stress.chaos.incidents import INCIDENTS, STEADY
from tests.stress.chaos.installation import DEADLINE_S, LEASE_S, Installation
from tests.stress.chaos.receiver import REQUESTS
from tests.support.configuration import Groups
from tests.support.history import rules

#: The destinations that fail at random.
NOISY = ("block", "skip")
# The limits for the fleet. They are below what the producers insert at times.
_TOTALS = {"block": {"max_in_flight_total": 8}, "skip": {"rate_per_s_total": 60}, STEADY: {"max_in_flight_total": 50}}


def shaped(installation: Installation) -> set[str]:
    """The destinations that have `requests`."""
    return {"block", STEADY, "down", captures.NAME} if installation.has("bodies") else set()


def groups(installation: Installation, origin: str, ca_file: Path | None, *, revision: int, routed: bool) -> Groups:
    """`revision` is that of the steady destination's URL. With `routed`, the topic `unrouted` has a destination."""
    it = installation
    tls = {"tls": {"ca_file": str(ca_file)}} if ca_file else {}
    timing = {"deadline_s": DEADLINE_S, "connect_timeout_s": DEADLINE_S - 1, "failing_after_s": 0.5, **tls}
    sleep = {"sleep_after_s": it.sleep_after_s} if it.has("sleep") else {}
    found: Groups = {
        "database": {
            "connect_timeout_s": 5, "pool_size": it.pool_size, "statement_timeout_s": it.statement_timeout_s,
            "visit_s": it.visit_s, "max_awake": it.max_awake, "prepared_statements": not it.has("pooler"), **sleep,
        },
        "replica": {
            "lease_s": LEASE_S, "drain_s": LEASE_S, "termination_grace_s": 2 * LEASE_S, "poll_s": it.poll_s,
            "notify": it.has("notify"), "payload_budget_bytes": it.payload_budget_bytes,
            **({"connection_budget": it.connection_budget} if it.connection_budget else {}),
        },
        "retention": {"sweep_s": it.sweep_s},
        "defaults": {
            "max_in_flight": it.max_in_flight, "connection_max_age_s": it.connection_max_age_s, "blocked_after_s": 1,
            **timing,
        },
        "destinations": {
            name: {
                "url": f"{origin}/{name}/{revision if name == STEADY else 0}", "secrets": [{"env": "CHAOS_SECRET"}],
                "topics": [name], **own, **({"requests": REQUESTS} if name in shaped(it) else {}),
                **(_TOTALS.get(name, {}) if it.has("totals") else {}),
            }
            for name, own in _destinations(it, routed=routed).items()
        },
    }  # fmt: skip
    if it.has("endpoints"):
        found["endpoints"] = {**tenants.SETTINGS, **timing}
    return found


def _destinations(installation: Installation, *, routed: bool) -> Groups:
    found: Groups = {name: {"topics": ["event"], "on_dead": name} for name in NOISY}
    found |= {"events": {"topics": ["relay.*"], "on_dead": "skip"}, STEADY: {}}
    if installation.has("rules"):
        found[rules.NAME] = {"topics": ["state", "note"], "max_age_s": rules.MAX_AGE_S, **rules.SETTINGS}
    if installation.has("captures"):
        found[captures.NAME] = {"topics": [f"{captures.TOPIC}.*"]}
    base_s = installation.retry_base_s
    retry = {"max_attempts": 1000, "base_s": base_s, "factor": 4, "cap_s": 5 * base_s, "early": True}
    for each in installation.broken:
        if each.has_jobs and (routed or each.name != "unrouted"):
            found[each.name] = {"retry": retry} if each.answer is not None else {}
        if each.bad_topic:
            found[each.name] |= {"topics": [each.name, each.bad_topic]}
        if each.per_s:
            # A refused job must arrive without a remedy, so it is retried within half a second.
            found[each.name] = {"retry": {"max_attempts": retry["max_attempts"], "base_s": 0.05, "cap_s": 0.5}}
    if "fatal" in found:
        found["fatal"] = {"permanent_statuses": [INCIDENTS["fatal"].answer]}
    return found
