"""Records and verifies deliveries without a database: the path identifies the owner, and the payload the event."""

import base64
import hashlib
import hmac
import json

from benchmarks.kit.ledger import Job, Ledger

# A job's ledger scope is already one entity at one receiver, so each scope has a single lane.
_ONE_LANE = b""


def key_of(path: str) -> bytes:
    """Returns the signing key of the receiver at `path`, which is /TENANT/NUMBER or /DESTINATION/0."""
    return hashlib.sha256(path.encode()).digest()


def webhook_secret(path: str) -> str:
    """Returns the signing key for `path` in the Standard Webhooks secret format."""
    return "whsec_" + base64.b64encode(key_of(path)).decode()


def job_at(path: str, entity: str, n: int = 0) -> Job:
    """Returns the ledger key of an event's copy for the receiver at `path`."""
    return f"{path} {entity}", n


class TenantLedger(Ledger):
    """A ledger for payloads that contain `owner`, `entity`, and a number `n` that increases within the entity.

    A request counts as `leaked` if it carries another owner's payload, or is not signed with the secret for its path.
    """

    def __init__(self) -> None:
        super().__init__()
        self.leaked = 0

    def counts(self) -> dict[str, int]:
        return {**super().counts(), "leaked": self.leaked}

    def take(self, path: str, headers: dict[bytes, bytes], body: bytes, at_s: float) -> None:
        """Verifies and records an accepted request. The names in `headers` must be lowercase."""
        event = json.loads(body)
        if event["owner"] == path.split("/")[1] and _is_signed(path, headers, body):
            self.record(job_at(path, event["entity"], event["n"]), _ONE_LANE, at_s)
        else:
            self.leaked += 1


def _is_signed(path: str, headers: dict[bytes, bytes], body: bytes) -> bool:
    content = b"%s.%s.%s" % (headers.get(b"webhook-id", b""), headers.get(b"webhook-timestamp", b""), body)
    return headers.get(b"webhook-signature") == b"v1," + base64.b64encode(hmac.digest(key_of(path), content, "sha256"))
