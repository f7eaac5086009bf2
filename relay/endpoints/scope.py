"""Tenant isolation: a function that takes a `TenantScope` can access only that tenant's endpoints and jobs."""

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
    """Raises InvalidFieldError if `tenant` is not a valid tenant name."""
    check_text(tenant=tenant)
    if not 1 <= len(tenant.encode()) <= MAX_TENANT_BYTES:
        raise InvalidFieldError("tenant", f"expected 1 to {MAX_TENANT_BYTES} bytes")


def is_endpoint_name(text: str) -> bool:
    """Whether `text` has the format of an endpoint name."""
    return _NAME.fullmatch(text) is not None


def no_such_endpoint() -> NotFoundError:
    """Returns the error for an endpoint that does not exist, or that belongs to another tenant."""
    return NotFoundError("the tenant has no such endpoint")


@dataclass(frozen=True)
class TenantScope:
    """The tenant on whose behalf an operation runs. `actor` and `why` are recorded in the audit log for each change.

    The constructor raises InvalidFieldError if `tenant` or `why` is invalid.
    """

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
        """The encryption keys for endpoint credentials."""
        return Keyring(self.policy.keys)

    @property
    def parameters(self) -> dict[str, object]:
        """The SQL parameters common to all statements that change the tenant's data."""
        return {"tenant": self.tenant, "actor": self.actor, "why": self.why}

    @contextlib.asynccontextmanager
    async def transaction(self) -> AsyncIterator[Transaction]:
        """Opens a transaction in which validation errors from the SQL functions are raised as InvalidFieldError.

        The first statement must be the one that locks the tenant's rows, so that a lock wait delays no other tenant.
        """
        with translate_endpoint_errors():
            async with lock_retry_transaction(self.database) as transaction:
                yield transaction

    async def lock_endpoint(self, transaction: Transaction, name: str) -> Row:
        """Locks an endpoint, encrypts any plaintext credentials, and returns its row from endpoint_lock.sql.

        Raises NotFoundError if the tenant has no such endpoint.
        """
        parameters = {"tenant": self.tenant, "name": name}
        rows = await transaction.fetch("endpoint_lock", parameters) if is_endpoint_name(name) else []
        if not rows:
            raise no_such_endpoint()
        if rows[0].unsealed:
            await sealing.seal(transaction, self.keyring, self.policy, [name])
            rows = await transaction.fetch("endpoint_lock", parameters)
        return rows[0]

    def credentials(self, row: Row) -> Credentials:
        """Decrypts the credentials in a row from `lock_endpoint`. Raises UnreadableCredentialsError on failure."""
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
    """Returns the job id in `cursor`, or `start` if it is None. Raises InvalidFieldError for a malformed cursor."""
    if cursor is None:
        return start
    if not (cursor.isascii() and cursor.isdecimal() and len(cursor) < 20 and int(cursor) <= MAX_ID):
        raise InvalidFieldError("cursor", "expected the cursor of the previous response")
    return int(cursor)
