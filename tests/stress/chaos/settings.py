"""Builds the relay configuration for a chaos run, except for its databases and ports."""

from pathlib import Path

from tests.stress.chaos import captures, tenants
from tests.stress.chaos.incidents import INCIDENTS, STEADY
from tests.stress.chaos.plan import DEADLINE_S, LEASE_S, Plan
from tests.stress.chaos.responder import POISON_FAILS, REQUEST_TEMPLATES
from tests.support.configuration import Groups
from tests.support.history import rules

#: The destinations that fail at random.
FLAKY_DESTINATIONS = ("block", "skip")
RETRY = {"max_attempts": POISON_FAILS, "base_s": 0.05, "factor": 2, "cap_s": 0.5}
# Fleet-wide limits. They are low enough that the producers sometimes exceed them.
_TOTALS = {"block": {"max_in_flight_total": 8}, "skip": {"rate_per_s_total": 60}, STEADY: {"max_in_flight_total": 50}}


def templated_destinations(plan: Plan) -> set[str]:
    """Returns the destinations that use request templates (the `requests` setting)."""
    return {"block", STEADY, "down", captures.NAME} if plan.has("bodies") else set()


def build_config(plan: Plan, origin: str, ca_file: Path | None, *, replica: str, revision: int, routed: bool) -> Groups:
    """Returns the configuration for one replica, which sends its name in the `X-Replica` header of each request.

    `revision` is the revision of the steady destination's URL. If `routed` is set, the topic `unrouted` has a
    destination.
    """
    tls = {"tls": {"ca_file": str(ca_file)}} if ca_file else {}
    timing = {"deadline_s": DEADLINE_S, "connect_timeout_s": DEADLINE_S - 1, "failing_after_s": 0.5, "retry": RETRY}
    sleep = {"sleep_after_s": plan.sleep_after_s} if plan.has("sleep") else {}
    budget = {"connection_budget": plan.connection_budget} if plan.connection_budget else {}
    found: Groups = {
        "database": {
            "connect_timeout_s": 5,
            "pool_size": plan.pool_size,
            "statement_timeout_s": plan.statement_timeout_s,
            "visit_s": plan.visit_s,
            "max_awake": plan.max_awake,
            "prepared_statements": not plan.has("pooler"),
            **sleep,
        },
        "replica": {
            "lease_s": LEASE_S,
            "drain_s": LEASE_S,
            "termination_grace_s": 2 * LEASE_S,
            "poll_s": plan.poll_s,
            "notify": plan.has("notify"),
            "payload_budget_bytes": plan.payload_budget_bytes,
            **budget,
        },
        "retention": {"sweep_s": plan.sweep_s},
        "defaults": {
            "max_in_flight": plan.max_in_flight,
            "connection_max_age_s": plan.connection_max_age_s,
            "blocked_after_s": 1,
            "headers": {"X-Replica": replica},
            **timing,
            **tls,
        },
        "destinations": {
            name: {
                "url": f"{origin}/{name}/{revision if name == STEADY else 0}",
                "topics": [name],
                **own,
                **({"requests": REQUEST_TEMPLATES} if name in templated_destinations(plan) else {}),
                **(_TOTALS.get(name, {}) if plan.has("totals") else {}),
            }
            for name, own in _destinations(plan, routed=routed).items()
        },
    }
    if plan.has("endpoints"):
        # Endpoints do not inherit headers from `defaults`, so the replica name is sent as a signature prefix.
        own = {"keys": [{"env": "ENDPOINT_KEY"}], "signatures": [{"header": "X-Replica", "prefix": f"{replica}="}]}
        found["endpoints"] = {**tenants.SETTINGS, **own, **timing, **tls}
    return found


def _destinations(plan: Plan, *, routed: bool) -> Groups:
    found: Groups = {name: {"topics": ["event"], "on_dead": name} for name in FLAKY_DESTINATIONS}
    found |= {"events": {"topics": ["relay.*"], "on_dead": "skip"}, STEADY: {}}
    if plan.has("rules"):
        found[rules.NAME] = {"topics": ["state", "note"], "max_age_s": rules.MAX_AGE_S, **rules.SETTINGS}
    if plan.has("captures"):
        found[captures.NAME] = {"topics": [f"{captures.TOPIC}.*"]}
    base_s = plan.retry_base_s
    retry = {"max_attempts": 1000, "base_s": base_s, "factor": 4, "cap_s": 5 * base_s, "early": True}
    for each in plan.broken:
        if each.has_jobs and (routed or each.name != "unrouted"):
            found[each.name] = {"retry": retry} if each.status is not None else {}
        if each.bad_topic:
            found[each.name] |= {"topics": [each.name, each.bad_topic]}
        if each.per_s:
            # A throttled job must be delivered without an operator command, so it is retried within half a second.
            found[each.name] = {"retry": {"max_attempts": retry["max_attempts"], "base_s": 0.05, "cap_s": 0.5}}
    if "fatal" in found:
        found["fatal"] = {"permanent_statuses": [INCIDENTS["fatal"].status]}
    return found
