"""The relay's roles: whether an installation has them, and who should have one."""

from collections.abc import Callable

from psycopg import AsyncConnection

from relay.database.schema.objects import objects_at
from relay.database.schema.preflight import Preflight
from relay.database.statements import SQL
from relay.errors import DatabaseUnavailableError, SchemaError
from relay.text.escaping import printable_sql

SINGLE_LOGIN_MESSAGE = (
    "this outbox has one login and no roles, so an application that inserts jobs can also read, change and delete "
    "every job and endpoint, and a replica can reach the application's tables; `relay migrate --roles` adds the roles, "
    "if this user may create them"
)
EXISTING_ROLES_MESSAGE = (
    "the outbox uses this server's existing roles outbox_producer, outbox_relay and outbox_reader; if they belong to "
    "someone else and the outbox is still empty, drop the schema outbox, and run `relay migrate --no-roles`"
)


def should_omit_roles(found: Preflight, *, roles: bool | None) -> bool:
    """Whether the migrations leave the roles out. `roles` is what the user has asked for, if anything.

    Raises DatabaseUnavailableError if roles are needed that this user cannot create, and SchemaError if the
    installation has the roles that the user does not want.
    """
    if found.one_login and found.has_roles:
        raise SchemaError(
            "outbox.one_login marks an outbox without roles, but this one has them: if that is your own object, run "
            "ALTER TABLE outbox.one_login RENAME TO own_one_login; otherwise drop it"
        )
    cannot = bool(found.missing_roles) and not found.may_create_roles
    if cannot and (roles or found.has_roles):
        wanted = " ".join(f"CREATE ROLE {name} NOLOGIN;" for name in found.missing_roles)
        raise DatabaseUnavailableError(
            f"user {found.user} may not create roles: run {wanted} as a user with that privilege, then run this "
            "command again"
        )
    if roles is False and found.has_roles:
        raise SchemaError("this outbox has the relay's roles already, and logins may depend on them: omit --no-roles")
    return found.one_login or cannot or roles is False


async def report_direct_grants(connection: AsyncConnection, version: int, tell: Callable[[str], None]) -> None:
    """Prints the GRANT of a role for each user that has only grants on single tables.

    It does not copy those grants to new tables, because that would widen them by a guess.
    """
    tables = [each.name for each in objects_at(version) if each.kind == "relation"]
    for name, role, grantee in await (await connection.execute(SQL["direct_grants"], {"tables": tables})).fetchall():
        grant = f"GRANT {role} TO {printable_sql(grantee)};"
        tell(f"{printable_sql(name)} has direct grants, which do not cover objects that migrations add: {grant}")
