"""The findings that a replica reports about itself, and their form in outbox.replica and outbox.visit."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

from relay.model.finding import Finding, FindingCode, make_finding
from relay.text.copy_advice import with_copy_warning
from relay.text.escaping import printable

#: The key of these findings in a replica's `state`. No destination can have this name.
REPLICA_KEY = "(replica)"
#: The subject of the findings about the list of databases.
LIST_SUBJECT = "databases.listed"
_LONGEST_CAUSE = 500
# A restart or a failover of the list's server takes less.
_LASTING_S = 300.0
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
        "run `relay check` to find missing grants; otherwise release the lock or fix the trigger that causes the error"
    ),
}


class ReplicaFindings:
    """What is wrong with this replica, and since when."""

    def __init__(self) -> None:
        self._causes: dict[FindingCode, tuple[str, float]] = {}

    def record(self, code: FindingCode, cause: str | None, now_epoch_s: float) -> bool:
        """Records the cause of a finding, or None for its end. Returns whether it has begun or ended."""
        before = self._causes.pop(code, None)
        if cause is not None:
            # jsonb refuses some characters, and a heartbeat must not fail because of a file's content.
            self._causes[code] = printable(cause[:_LONGEST_CAUSE]), before[1] if before else now_epoch_s
        return (before is None) != (cause is None)

    def to_json(self) -> list[dict[str, object]]:
        """Returns the findings as JSON values."""
        return [{"code": code, "cause": cause, "since": since} for code, (cause, since) in self._causes.items()]

    def for_visits(self, now_epoch_s: float) -> list[dict[str, object]]:
        """Returns the findings that a visit to a sleeping database records there.

        A new fault of the list of databases is left out, since the record would long outlast a brief fault.
        """
        fault = self._causes.get("database_list_faulty")
        is_new = fault is not None and now_epoch_s - fault[1] < _LASTING_S
        return [each for each in self.to_json() if not (is_new and each["code"] == "database_list_faulty")]


def parse_findings(published: Sequence[Mapping[str, Any]]) -> list[Finding]:
    """Returns the findings that a replica has published. Leaves out the codes of later releases."""
    return [
        make_finding(code, _SUBJECTS[code], each["cause"], _REMEDIES[code], datetime.fromtimestamp(each["since"], UTC))
        for each in published
        if (code := each["code"]) in _SUBJECTS
    ]
