"""What has arrived where. A path names its owner and a payload its event, so no database is needed to judge."""

import base64
import hashlib
import hmac
import json

from benchmarks.kit.ledger import Job, Ledger

# The scope of a job is an entity at one receiver.
_ONE_LANE = b""


def key_of(path: str) -> bytes:
    """The signing key of the receiver at `path`, which is /TENANT/NUMBER or /DESTINATION/0."""
    return hashlib.sha256(path.encode()).digest()


def webhook_secret(path: str) -> str:
    """The same key as a secret of Standard Webhooks."""
    return "whsec_" + base64.b64encode(key_of(path)).decode()


def job_at(path: str, entity: str, n: int = 0) -> Job:
    """The copy of an event for the receiver at `path`."""
    return f"{path} {entity}", n


class TenantLedger(Ledger):
    """A payload has its `owner`, its `entity`, and `n`, which rises within the entity.

    A request has `leaked` if it has another owner's payload, or is not signed with the secret of its path.
    """

    def __init__(self) -> None:
        super().__init__()
        self.leaked = 0

    def counts(self) -> dict[str, int]:
        return {**super().counts(), "leaked": self.leaked}

    def take(self, path: str, headers: dict[bytes, bytes], body: bytes, at_s: float) -> None:
        """Takes note of a request that is accepted. The names of `headers` are in lower case."""
        event = json.loads(body)
        if event["owner"] == path.split("/")[1] and _is_signed(path, headers, body):
            self.record(job_at(path, event["entity"], event["n"]), _ONE_LANE, at_s)
        else:
            self.leaked += 1


def _is_signed(path: str, headers: dict[bytes, bytes], body: bytes) -> bool:
    content = b"%s.%s.%s" % (headers.get(b"webhook-id", b""), headers.get(b"webhook-timestamp", b""), body)
    return headers.get(b"webhook-signature") == b"v1," + base64.b64encode(hmac.digest(key_of(path), content, "sha256"))
