"""The tenant for which somebody acts. A function that takes a `TenantScope` finds no endpoint or job of another tenant."""

import contextlib
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import cached_property

from relay.config.endpoints.keyring import Keyring
from relay.database.connection.lock_wait import lock_retry_transaction
from relay.database.connection.pool import Database, Transaction
from relay.database.row import Row
from relay.database.schema.endpoints import translate_endpoint_errors
from relay.database.statements import as_jsonb
from relay.endpoints import sealing
from relay.errors import InvalidFieldError, NotFoundError, UnreadableCredentialsError
from relay.model.delivery import MAX_ID
from relay.model.endpoints import Credentials, EndpointPolicy

MAX_TENANT_BYTES = 255
_NAME = re.compile(r"ep\.[0-9a-f]{20}")
_UNSTORABLE = re.compile("[\0\ud800-\udfff]")


def check_text(**fields: str | None) -> None:
    """Raises InvalidFieldError for a text that PostgreSQL cannot store."""
    for field, text in fields.items():
        if text is not None and _UNSTORABLE.search(text):
            raise InvalidFieldError(field, "expected UTF-8 text without NUL")


def check_tenant(tenant: str) -> None:
    """Raises InvalidFieldError for a text that cannot be a tenant."""
    check_text(tenant=tenant)
    if not 1 <= len(tenant.encode()) <= MAX_TENANT_BYTES:
        raise InvalidFieldError("tenant", f"expected 1 to {MAX_TENANT_BYTES} bytes")


def is_endpoint_name(text: str) -> bool:
    """Whether an endpoint can have this name."""
    return _NAME.fullmatch(text) is not None


def no_such_endpoint() -> NotFoundError:
    """Returns the error for an endpoint that does not exist, or that belongs to another tenant."""
    return NotFoundError("the tenant has no such endpoint")


@dataclass(frozen=True)
class TenantScope:
    """One tenant. The audit log names `actor` and `why` for each change. Raises InvalidFieldError."""

    database: Database
    policy: EndpointPolicy
    tenant: str
    actor: str
    why: str | None = None

    def __post_init__(self) -> None:
        check_tenant(self.tenant)
        check_text(why=self.why)

    @cached_property
    def keyring(self) -> Keyring:
        """The keys of the policy."""
        return Keyring(self.policy.keys)

    @property
    def parameters(self) -> dict[str, object]:
        """The parameters that every statement for a change has."""
        return {"tenant": self.tenant, "actor": self.actor, "why": self.why}

    @contextlib.asynccontextmanager
    async def transaction(self) -> AsyncIterator[Transaction]:
        """Opens a transaction that raises InvalidFieldError for what the SQL functions refuse.

        Its first statement must lock the tenant's rows, so that waiting for them delays no other tenant.
        """
        with translate_endpoint_errors():
            async with lock_retry_transaction(self.database) as transaction:
                yield transaction

    async def lock_endpoint(self, transaction: Transaction, name: str) -> Row:
        """Locks an endpoint, seals what SQL has left in clear, and returns a row of endpoint_lock.sql.

        Raises NotFoundError.
        """
        which = {"tenant": self.tenant, "name": name}
        found = await transaction.fetch("endpoint_lock", which) if is_endpoint_name(name) else []
        if not found:
            raise no_such_endpoint()
        if found[0].unsealed:
            await sealing.seal(transaction, self.keyring, self.policy, [name])
            found = await transaction.fetch("endpoint_lock", which)
        return found[0]

    def credentials(self, row: Row) -> Credentials:
        """Returns the credentials in a row of `lock`. Raises UnreadableCredentialsError."""
        if row.sealed is None:
            raise UnreadableCredentialsError(
                f"{row.name} has no credentials; delete it, which discards its waiting jobs, and add it again"
            )
        return self.keyring.open(row.name, self.tenant, row.key_id, row.sealed)

    async def audit(self, transaction: Transaction, verb: str, name: str | None, **detail: object) -> None:
        """Writes an entry of the audit log. `detail` must not contain a credential."""
        detail = {"tenant": self.tenant, **detail, **({"why": self.why} if self.why else {})}
        entry = {"actor": self.actor, "verb": verb, "job_id": None, "destination": name, "detail": as_jsonb(detail)}
        await transaction.fetch("operation", entry)


def parse_id_cursor(cursor: str | None, start: int) -> int:
    """Returns the job's id in a cursor, or `start` without one. Raises InvalidFieldError."""
    if cursor is None:
        return start
    if not (cursor.isascii() and cursor.isdecimal() and len(cursor) < 20 and int(cursor) <= MAX_ID):
        raise InvalidFieldError("cursor", "expected the cursor of the previous response")
    return int(cursor)
