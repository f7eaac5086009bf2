"""What `relay sync` reports about each capture."""

from dataclasses import dataclass
from typing import Self

from relay.captures.plan_messages import owner_sql
from relay.captures.steps import Action, ObstacleKind, Step
from relay.model.captures import DeclaredCapture
from relay.text.messages import Message


@dataclass(frozen=True, slots=True)
class CaptureOutcome:
    """A step that was applied or, in a dry run, planned.

    If `obstacle` is set, the step is not applied and `message` says why. `sql` is set if the table's owner can run
    the step manually. `table` is a query capture's first source. `blocks_writes` and `blocks_reads` list
    the tables that the step locks.
    """

    topic: str
    table: str
    action: Action
    details: list[str]
    blocks_writes: list[str]
    blocks_reads: list[str]
    obstacle: ObstacleKind | None
    message: str | None
    sql: str | None

    @property
    def is_rejected(self) -> bool:
        """Whether the step would fail even with the login of the table's owner."""
        return self.obstacle in {"missing_key", "rejected"}

    @property
    def is_failure(self) -> bool:
        """Whether `relay sync` fails. The other obstacles only warn, so that an install or a rollback completes."""
        return self.is_rejected or self.obstacle == "needs_owner"

    @property
    def is_planned(self) -> bool:
        """Whether the step would run, given the login of the table's owner."""
        return self.obstacle in {None, "needs_owner"}

    @classmethod
    def from_step(cls, step: Step) -> Self:
        """Describes a step."""
        kind, advice = step.obstacle or (None, None)
        locks = step.locks if step.is_ready or kind == "needs_owner" else {}
        verb = "removed" if step.action == "remove" else "applied"
        declared = step.declared if isinstance(step.declared, DeclaredCapture) else None
        return cls(
            step.topic,
            str(step.table),
            step.action,
            step.details,
            blocks_writes=[str(table) for table in locks],
            blocks_reads=[str(table) for table, is_exclusive in locks.items() if is_exclusive],
            obstacle=kind,
            message=advice and Message(f"the capture {step.topic} is not {verb}; ", advice),
            sql=owner_sql(step.stops, declared) if kind == "needs_owner" and not step.is_query else None,
        )


@dataclass(frozen=True, slots=True)
class CaptureReport:
    """The outcomes of one sync, and the topics of the captures that it left alone because they are not declared."""

    captures: list[CaptureOutcome]
    undeclared_captures: list[str]
