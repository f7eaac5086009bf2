"""Lists the captured tables, for the command line, `relay check` and the dashboard."""

from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.model.capture import FAULT_DESTINATION, Capture, CaptureDefinition, CaptureSnapshot
from relay.rules import captures as rules
from relay.text.counts import counted

#: Where the count of faulty jobs ends.
FAULTS_COUNTED = 1_000


@dataclass(frozen=True, slots=True)
class CaptureList:
    """The captured tables by topic. `faulty_jobs` wait at the destination capture-fault; 1,000 means "or more"."""

    captures: list[Capture]
    faulty_jobs: int

    @property
    def about_faulty_jobs(self) -> str | None:
        """What to do about them, or None if there are none."""
        return about_faulty_jobs(self.faulty_jobs, cap=FAULTS_COUNTED) if self.faulty_jobs else None


def about_faulty_jobs(jobs: int, *, cap: int) -> str:
    """Returns what to do about so many jobs at the destination capture-fault."""
    return (
        f"{FAULT_DESTINATION} has {counted(jobs, 'job', cap=cap)} of rows whose key or tenant is unusable, or that "
        f"cannot be sent whole: `relay job list --destination {FAULT_DESTINATION}` shows them; correct the cause, send "
        f"a snapshot, and cancel them with `relay job cancel --destination {FAULT_DESTINATION}`"
    )


async def list_captures(database: Database) -> CaptureList:
    """Needs the role outbox_relay or outbox_reader."""
    faulty = {"destination": FAULT_DESTINATION, "cap": FAULTS_COUNTED}
    rows, [(faulty_jobs,)] = await database.transact(("captures", {}), ("capture_faults", faulty))
    if not rows:
        return CaptureList([], faulty_jobs)
    registry, routed, snapshots = await database.transact(("registry", {}), ("routed_topics", {}), ("snapshots", {}))
    destinations = {each.name: each.topics for each in registry if not each.retired}
    catalogue = {each.name for each in routed}

    def described(row: Row) -> Capture:
        definition = row.into(CaptureDefinition)
        by_topic = rules.subscribers(definition, destinations, catalogue)
        own = [each.into(CaptureSnapshot) for each in snapshots if each.topic == row.topic]
        return row.into(
            Capture,
            subscribers=sorted({name for names in by_topic.values() for name in names}),
            snapshots=own,
            problems=[*_defined(row).problems, *rules.warnings(definition, by_topic, own)],
        )

    return CaptureList([described(row) for row in rows], faulty_jobs)


async def defined_captures(database: Database) -> list[Capture]:
    """Returns what the catalog says, which outbox_producer may read too."""
    [rows] = await database.transact(("captures", {}))
    return [_defined(row) for row in rows]


def _defined(row: Row) -> Capture:
    faults = rules.faults(
        row.into(CaptureDefinition), enabled=row.enabled, missing=row.missing, key_is_primary=row.key_is_primary
    )
    return row.into(Capture, subscribers=None, snapshots=None, problems=list(faults))
