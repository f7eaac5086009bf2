"""The problems that a replica reports about itself, and their JSON format in outbox.replica and outbox.visit."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from relay.model.finding import Finding, FindingCode, make_finding
from relay.text.copy_advice import with_copy_warning
from relay.text.database_advice import find_advice
from relay.text.escaping import printable

#: The key under which a replica stores its own problems in its `state` column. The other keys are destination names,
#: which cannot collide with this key.
REPLICA_KEY = "(replica)"
#: The `Finding.subject` of problems with the list of databases to serve (the `databases.listed` setting).
LIST_SUBJECT = "databases.listed"
_MAX_CAUSE_LENGTH = 500
# An error in the list of databases counts as persistent after this long. A restart or failover of the server that
# stores the list takes less time.
_LIST_ERROR_GRACE_S = 300.0
_SUBJECTS: Mapping[FindingCode, str] = {
    "configuration_refused": "configuration",
    "database_list_faulty": LIST_SUBJECT,
    "endpoints_unusable": "endpoints",
    "replica_failing": "replicas",
}
_REMEDIES: Mapping[FindingCode, str] = {
    "configuration_refused": "fix the errors listed in the replica logs; replicas reload the file automatically",
    "database_list_faulty": "fix the list or its query; see the replica logs for the errors",
    "endpoints_unusable": with_copy_warning(
        "run `relay check` to see whether a key is missing from endpoints.keys; fix the configuration and restart"
    ),
    "replica_failing": (
        "fix the database error: run `relay check` to find missing grants, end a transaction that holds a lock, or fix "
        "a trigger that raises the error"
    ),
}


class ReplicaFindings:
    """This replica's current problems, each with its cause and start time."""

    def __init__(self) -> None:
        self._causes: dict[FindingCode, tuple[str, float]] = {}

    def record(self, code: FindingCode, cause: str | None, now_epoch_s: float) -> bool:
        """Sets a finding's cause, or clears the finding if `cause` is None. Returns whether it started or ended."""
        before = self._causes.pop(code, None)
        if cause is not None:
            # The cause may quote a file. Escape it, because jsonb rejects some characters and the heartbeat would fail.
            self._causes[code] = printable(cause[:_MAX_CAUSE_LENGTH]), before[1] if before else now_epoch_s
        return (before is None) != (cause is None)

    def to_json(self) -> list[dict[str, object]]:
        """Returns the findings as JSON values."""
        return [{"code": code, "cause": cause, "since": since} for code, (cause, since) in self._causes.items()]

    def for_visits(self, now_epoch_s: float) -> list[dict[str, object]]:
        """Returns the problems that this replica stores in a sleeping database during a periodic check (a visit).

        A recent error in the list of databases is omitted. The error may be brief, and the stored copy would remain
        long after it has ended.
        """
        list_error = self._causes.get("database_list_faulty")
        is_new = list_error is not None and now_epoch_s - list_error[1] < _LIST_ERROR_GRACE_S
        return [finding for finding in self.to_json() if not (is_new and finding["code"] == "database_list_faulty")]


def parse_findings(published: Sequence[Mapping[str, Any]]) -> list[Finding]:
    """Parses the findings that a replica has published. Unknown codes from newer releases are skipped."""
    return [
        make_finding(
            code,
            _SUBJECTS[code],
            stored["cause"],
            _remedy(code, stored["cause"]),
            datetime.fromtimestamp(stored["since"], UTC),
        )
        for stored in published
        if (code := stored["code"]) in _SUBJECTS
    ]


def _remedy(code: FindingCode, cause: str) -> str:
    return (find_advice(cause) if code == "replica_failing" else None) or _REMEDIES[code]
