"""Key rotation: re-encrypts all endpoint credentials with the first configured key, so the rest can be removed."""

from dataclasses import dataclass, replace

from relay.config.endpoints.keyring import Keyring, SealedCredentials
from relay.database.connection.pool import Database
from relay.database.statements import as_jsonb
from relay.errors import UnreadableCredentialsError
from relay.model.endpoints import EndpointPolicy
from relay.operator.progress import ProgressCallback, no_progress

#: How many endpoints one transaction scans.
BATCH_SIZE = 500


@dataclass(frozen=True, slots=True)
class RekeyResult:
    """The result of re-encrypting endpoint credentials with the key `key_id`.

    `rekeyed` counts the endpoints that were re-encrypted, or would be in a dry run. Skipped endpoints still need their
    old key: `locked` counts those whose row another session had locked, and `unreadable` those whose key is missing or
    whose row is corrupt.
    """

    key_id: str
    dry_run: bool
    rekeyed: int = 0
    locked: int = 0
    unreadable: int = 0


async def rekey(
    database: Database,
    policy: EndpointPolicy,
    *,
    actor: str,
    why: str | None = None,
    dry_run: bool = False,
    progress: ProgressCallback = no_progress,
) -> RekeyResult:
    """Re-encrypts credentials in small transactions. Endpoints that already use the first key are skipped."""
    keyring = Keyring(policy.keys)
    total = RekeyResult(keyring.ids[0], dry_run)
    examined = 0
    after: str | None = ""
    while after is not None:
        async with database.transaction() as transaction:
            rows = await transaction.fetch(
                "rekey_scan", {"after": after, "key_id": total.key_id, "batch_size": BATCH_SIZE}
            )
            reencrypted, unreadable = dict[str, SealedCredentials](), 0
            for row in (row for row in rows if row.sealed is not None):
                try:
                    credentials = keyring.open(row.name, row.tenant, row.key_id, row.sealed)
                    reencrypted[row.name] = keyring.seal(row.name, row.tenant, credentials)
                except UnreadableCredentialsError:
                    unreadable += 1
            if reencrypted and not dry_run:
                sealed = [encrypted.sealed for encrypted in reencrypted.values()]
                await transaction.fetch(
                    "rekey_write", {"names": list(reencrypted), "sealed": sealed, "key_id": total.key_id}
                )
                detail = as_jsonb(
                    {"key_id": total.key_id, "endpoints": len(reencrypted), **({"why": why} if why else {})}
                )
                entry = {"actor": actor, "verb": "endpoint rekey", "job_id": None, "destination": None}
                await transaction.fetch("operation", {**entry, "detail": detail})
        total = replace(
            total,
            rekeyed=total.rekeyed + len(reencrypted),
            locked=total.locked + sum(row.stale and row.sealed is None for row in rows),
            unreadable=total.unreadable + unreadable,
        )
        examined += len(rows)
        progress("endpoints examined", examined, None)
        after = rows[-1].name if len(rows) == BATCH_SIZE else None
    return total
