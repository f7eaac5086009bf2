"""Valid and invalid states of job, destination and attempt rows, with the constraint that each invalid row violates."""

Columns = dict[str, object]
NOW = "2020-02-02 02:02:02+00"
CLAIMED: Columns = {"claims": 2, "attempts": 1}
LEASE: Columns = {"locked_by": "replica", "locked_until": NOW}
FINISHED: Columns = {"finished_at": NOW, "holds_lane": False}
# A valid row in each status.
LEGAL: dict[str, Columns] = {
    "pending": {},
    "running": CLAIMED | LEASE,
    "blocked": {"entity_key": "order-1"},
    "done": CLAIMED | FINISHED | {"locked_by": "204"},
    "dead": CLAIMED | FINISHED,
    "discarded": FINISHED,
    "unrouted": {"destination": None},
}


def _illegal() -> list[tuple[str, Columns, str]]:
    def each(constraint: str, columns: Columns, *statuses: str) -> list[tuple[str, Columns, str]]:
        return [(status, columns, constraint) for status in statuses]

    not_running = [status for status in LEGAL if status != "running"]
    undelivered = [status for status in not_running if status != "done"]
    finished = ["done", "dead", "discarded"]
    unfinished = [status for status in LEGAL if status not in finished]
    routed = [status for status in LEGAL if status not in {"unrouted", "discarded"}]
    return [
        *each("job_status_is_known", {"status": "waiting"}, "pending"),
        *each("job_running_has_a_lease", LEASE, *not_running),
        *each("job_running_has_a_lease", {"locked_by": "replica"}, *not_running),
        *each("job_running_has_a_lease", {"locked_by": "204"}, *undelivered),
        *each("job_running_has_a_lease", {"locked_until": NOW}, *not_running),
        *each("job_running_has_a_lease", {"locked_by": None}, "running"),
        *each("job_running_has_a_lease", {"locked_until": None}, "running"),
        *each("job_running_has_a_lease", {"locked_by": None, "locked_until": None}, "running"),
        *each("job_running_was_claimed", {"claims": 0, "attempts": 0}, "running"),
        *each("job_finished_has_a_time", {"finished_at": NOW}, *unfinished),
        *each("job_finished_has_a_time", {"finished_at": None}, *finished),
        *each("job_blocked_has_an_entity", {"entity_key": None}, "blocked"),
        *each("job_without_destination_is_unrouted", {"destination": None}, *routed),
        *each("job_without_destination_is_unrouted", {"destination": "shop"}, "unrouted"),
        *each("job_holds_lane_until_finished", {"holds_lane": False}, *unfinished),
        *each("job_holds_lane_until_finished", {"holds_lane": True, "entity_key": "order-1"}, "done", "discarded"),
        *each("job_holds_lane_until_finished", {"holds_lane": True}, "dead"),
        *each("job_attempts_within_claims", {"claims": 1, "attempts": 2}, *LEGAL),
        *each("job_attempts_within_claims", {"claims": 1, "attempts": -1}, *LEGAL),
        *each("job_times_are_finite", {"created_at": "infinity"}, *LEGAL),
        *each("job_times_are_finite", {"scheduled_at": "-infinity"}, *LEGAL),
        *each("job_times_are_finite", {"run_at": "infinity", "claims": 1}, "pending", "running", "done"),
        *each("job_priority_is_0_to_3", {"priority": 4}, "running", "done"),
        *each("job_max_attempts_is_1_to_1000", {"max_attempts": 0}, "running", "done"),
        *each("job_times_are_finite", {"locked_until": "infinity"}, "running"),
        *each("job_times_are_finite", {"finished_at": "infinity"}, *finished),
        *each("job_pkey", {"id": 1}, "pending"),
    ]


ILLEGAL = _illegal()
OTHER_TABLES: list[tuple[str, Columns, str]] = [
    ("destination", {"name": "taken"}, "destination_pkey"),
    ("destination", {"name": ""}, "destination_name_is_lower_case"),
    ("destination", {"name": "Shop"}, "destination_name_is_lower_case"),
    ("destination", {"name": "shop.one"}, "destination_name_is_lower_case"),
    ("destination", {"name": "x" * 64}, "destination_name_is_lower_case"),
    ("destination", {"on_dead": "wait"}, "destination_on_dead_is_block_or_skip"),
    ("destination", {"paused_at": NOW}, "destination_paused_says_why"),
    ("destination", {"paused_why": "gone"}, "destination_paused_says_why"),
    ("attempt", {"claim": 2}, "attempt_pkey"),
    ("attempt", {"response": bytes(4097)}, "attempt_response_is_at_most_4_kib"),
    ("attempt", {"trace_id": "4bf92f3577b34da6"}, "attempt_trace_id_is_32_hex_digits"),
]
