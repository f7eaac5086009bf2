"""Findings: diagnosed problems that keep jobs from being delivered. docs/operate/runbook.md covers each code."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Literal, Self, get_args

from relay.text.commands import scope_to_database
from relay.text.messages import Advice

# Findings are displayed in the order of `FindingCode`, which lists causes before their effects.
_DestinationCritical = Literal[
    "destination_failing", "destination_unregistered", "destination_unserved", "replicas_disagree"
]
_DestinationWarning = Literal[
    "destination_paused",
    "topic_unlisted",
    "answers_are_web_pages",
    "jobs_failing",
    "jobs_overdue",
    "jobs_expired",
    "dead_letters",
    "jobs_orphaned",
]
_Critical = Literal[
    "database_unavailable",
    "database_list_faulty",
    "tables_unusable",
    "no_replica",
    "replica_failing",
    "database_copy",
    _DestinationCritical,
    "capture_broken",
    "capture_stuck",
    "proxy_down",
    "endpoints_failing",
    "endpoint_topics_missing",
]
_Warning = Literal[
    _DestinationWarning,
    "database_read_only",
    "jobs_unrouted",
    "timers_overdue",
    "timers_set_aside",
    "capture_rows_unusable",
    "capture_truncated",
    "capture_missed_changes",
    "capture_held",
    "capture_documents_unusable",
    "endpoints_unusable",
    "endpoints_overdue",
    "endpoint_topic_unlisted",
    "configuration_refused",
    "database_duplicate",
    "vacuum_held_back",
    "table_aged",
]
FindingCode = Literal[_Critical, _Warning]
Level = Literal["critical", "warning"]

LEVELS: Mapping[FindingCode, Level] = {
    code: "critical" if code in get_args(_Critical) else "warning" for code in get_args(FindingCode)
}
#: The codes whose subject is a destination.
DESTINATION_CODES: frozenset[FindingCode] = frozenset(get_args(Literal[_DestinationCritical, _DestinationWarning]))
#: The findings that mean that deliveries have stopped for all destinations of a database.
OUTAGE_CODES: frozenset[FindingCode] = frozenset({"tables_unusable", "no_replica", "replica_failing"})
#: The codes that replicas report about themselves, in each database that they serve.
REPLICA_CODES: frozenset[FindingCode] = frozenset({"configuration_refused", "database_list_faulty"})
#: The maximum number of topics listed in a finding.
MAX_TOPICS = 5
# The headline template for each finding. `{}` is replaced with the finding's subject.
_HEADLINES: Mapping[FindingCode, str] = {
    "database_unavailable": "{} is unavailable",
    "database_list_faulty": "the database list has errors",
    "tables_unusable": "the relay's tables cannot be used",
    "no_replica": "no replica is running",
    "replica_failing": "a replica is failing",
    "database_copy": "{} shares its jobs with another database",
    "destination_failing": "{} is failing",
    "destination_unregistered": "{} is missing jobs",
    "destination_unserved": "no replica sends to {}",
    "replicas_disagree": "replicas disagree about {}",
    "capture_broken": "the capture of {} is broken",
    "capture_stuck": "the capture {} is stuck",
    "proxy_down": "the endpoint proxy is down",
    "endpoints_failing": "many endpoints are failing",
    "endpoint_topics_missing": "endpoints are missing events",
    "destination_paused": "{} is paused",
    "topic_unlisted": "no replica lists a topic of {}",
    "answers_are_web_pages": "{} is returning web pages",
    "jobs_failing": "jobs for {} are failing",
    "jobs_overdue": "{} is late",
    "jobs_expired": "jobs for {} are expiring",
    "dead_letters": "{} has dead letters",
    "jobs_orphaned": "{} has orphaned jobs",
    "database_read_only": "the database is read-only",
    "jobs_unrouted": "jobs have no destination",
    "timers_overdue": "timers are overdue",
    "timers_set_aside": "timers were set aside",
    "capture_rows_unusable": "captured rows cannot be sent",
    "capture_truncated": "{} was truncated",
    "capture_missed_changes": "changes to {} were missed",
    "capture_held": "the comparison of {} is held",
    "capture_documents_unusable": "documents of {} cannot be sent",
    "endpoints_unusable": "endpoints cannot be used",
    "endpoints_overdue": "endpoint jobs are late",
    "endpoint_topic_unlisted": "no replica lists a topic of the endpoints",
    "configuration_refused": "a configuration change was rejected",
    "database_duplicate": "{} is listed twice",
    "vacuum_held_back": "vacuum is held back",
    "table_aged": "the job table needs maintenance",
}
_POSITIONS = {code: position for position, code in enumerate(LEVELS)}


@dataclass(frozen=True, slots=True)
class Finding:
    """An ongoing problem that keeps jobs from being delivered.

    `code` and `subject` identify the finding. The subject is a destination, a table, a database, or a word such as
    `replicas`. `since` is None if the start time is not recorded. `topics` lists up to five failing topics.

    The text fields are for display, and their wording may change. `headline` summarizes the problem and, where known,
    its size. `advice` is the remedy without the commands for which the dashboard has buttons, or None if nothing
    remains.
    """

    code: FindingCode
    subject: str
    level: Level
    since: datetime | None
    cause: str
    remedy: str
    headline: str = ""
    advice: str | None = None
    topics: tuple[str, ...] = ()

    @property
    def message(self) -> str:
        """The cause and the remedy."""
        return Advice(self.cause, self.remedy)

    @property
    def destination(self) -> str | None:
        """The subject, if that is a destination."""
        return self.subject if self.code in DESTINATION_CODES else None

    def in_database(self, name: str) -> Self:
        """Returns the finding with `--database name` in the commands of its remedy."""
        if self.code in REPLICA_CODES:
            return self
        return replace(
            self,
            remedy=scope_to_database(self.remedy, name),
            advice=self.advice and scope_to_database(self.advice, name),
        )

    def with_size(self, size: str | None) -> Self:
        """Returns the finding with `size`, such as `183 jobs waiting`, appended to its headline if `size` is given."""
        return replace(self, headline=f"{self.headline}: {size}") if size else self


def make_finding(
    code: FindingCode,
    subject: str,
    cause: str,
    remedy: str,
    since: datetime | None = None,
    *,
    advice: str | None = None,
) -> Finding:
    """Returns a finding with the level and headline for `code`.

    User-supplied text in `remedy` must go through `format_message` or `shell_quote`.
    """
    return Finding(code, subject, LEVELS[code], since, cause, remedy, _HEADLINES[code].format(subject), advice)


def sort_by_severity(findings: Iterable[Finding]) -> list[Finding]:
    """Returns the findings in the order of `LEVELS`, and then by subject."""
    return sorted(findings, key=lambda finding: (_POSITIONS[finding.code], finding.subject))
