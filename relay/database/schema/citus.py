"""Keeps a migration on one node of Citus, and refuses a schema that Citus has distributed."""

from psycopg import errors, sql

from relay.database.schema.citus_cluster import COORDINATOR
from relay.database.schema.migrator import MigrationConnection
from relay.database.schema.preflight import Preflight
from relay.errors import SchemaError

DISTRIBUTED_MESSAGE = (
    "Citus manages outbox.{table}, but job ordering and locking require regular tables on one node: see "
    "docs/deploy/citus.md to undo this and to spread jobs across the workers"
)
_COPIES = (
    "schema outbox has the relay's functions but none of its tables, which happens when Citus copies the "
    "coordinator's functions to a worker: on this node, run BEGIN; SET LOCAL citus.enable_ddl_propagation = off; "
    "ALTER SCHEMA outbox RENAME TO outbox_copies; COMMIT; then run `relay migrate` again"
)
_ROLE_TRIES = 20


def check_citus(found: Preflight) -> None:
    """Raises SchemaError if Citus manages a table of the schema, or has copied the schema's functions to this node."""
    if found.distributed:
        raise SchemaError(
            DISTRIBUTED_MESSAGE.format(table="job" if "job" in found.distributed else found.distributed[0])
        )
    if found.is_citus and found.has_functions and not (found.has_migrations or found.tables):
        raise SchemaError(_COPIES)


async def confine_to_node(worker: MigrationConnection, roles: list[str]) -> None:
    """Creates the missing `roles`, and makes the migration's later statements change only its own node of Citus.

    The coordinator creates the roles on every node. Otherwise CREATE ROLE … IN ROLE outbox_producer, which Citus
    repeats on each worker, would fail on those without an outbox. A worker cannot leave its roles to the migration,
    which may not see one that the coordinator commits meanwhile.
    """
    [(group, *_)] = await worker.fetch("citus_self")
    if group == COORDINATOR:
        await _create_roles(worker, roles)
    worker.confine_to_node()
    await _create_roles(worker, roles)


async def _create_roles(worker: MigrationConnection, roles: list[str]) -> None:
    for tries_left in reversed(range(_ROLE_TRIES)):
        try:
            for (role,) in await worker.fetch("missing_roles", {"roles": roles}):
                async with worker.transaction() as connection:
                    await connection.execute(sql.SQL("CREATE ROLE {} NOLOGIN").format(sql.Identifier(role)))
        except (errors.UniqueViolation, errors.DuplicateObject):
            # Another node is being migrated at this moment. Citus accepts a role that already exists on a worker.
            if not tries_left:
                raise
        else:
            return
