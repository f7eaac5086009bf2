"""Shows and changes whether large payloads are stored compressed."""

from dataclasses import dataclass, replace

from relay.config.sections import DatabaseSection
from relay.database.connection.pool import Database
from relay.database.schema.migrate import connect_migrator
from relay.database.schema.preflight import preflight
from relay.database.schema.storage import set_compression
from relay.errors import RelayError
from relay.operator.check_result import CheckResult
from relay.text.commands import shell_quote


@dataclass(frozen=True, slots=True)
class Compression:
    """Whether new large payloads are compressed. `algorithm` is the server's `default_toast_compression`."""

    enabled: bool
    algorithm: str

    @property
    def summary(self) -> str:
        """The state as a sentence."""
        if self.enabled:
            return f"new payloads over about 2 kB are compressed with {self.algorithm}"
        return "new payloads are stored uncompressed"


async def read_compression(database: Database) -> Compression:
    """Returns the current state."""
    [row] = await database.fetch("compression_enabled", {})
    return Compression(row.is_enabled, row.algorithm)


async def tuning_advice(database: Database) -> str | None:
    """Returns advice if compression is enabled without the table settings that move payloads out of their rows."""
    [row] = await database.fetch("compression_enabled", {})
    if row.is_enabled and not row.is_tuned:
        return "run `relay compression enable` again to make most searches and retries of large jobs cheaper"
    return None


async def change_compression(database: Database, section: DatabaseSection, *, enabled: bool) -> Compression:
    """Enables or disables compression. Raises RelayError if the user is not the owner."""
    [row] = await database.fetch("compression_enabled", {})
    current = Compression(row.is_enabled, row.algorithm)
    if current.enabled == enabled and row.is_tuned == enabled:
        return current
    async with connect_migrator(section.current_dsn(), section.connect_timeout_s) as worker:
        async with worker.transaction() as connection:
            state = await preflight(connection)
        if not state.owns:
            raise RelayError(
                f"nothing was changed: user {state.user} does not own the schema outbox; connect as "
                f"{shell_quote(str(state.owner))}, as you do for `relay migrate`"
            )
        await set_compression(worker, enabled=enabled)
    return replace(current, enabled=enabled)


async def check_compression(database: Database) -> CheckResult:
    """Returns the line of `relay check` about compression."""
    current = await read_compression(database)
    if current.enabled:
        advice = await tuning_advice(database)
    else:
        advice = "if they exceed 2 kB, `relay compression enable` saves disk space and WAL"
    return CheckResult("compression", "ok", f"{current.summary}; {advice}" if advice else current.summary)
