"""What has arrived where. A path names its owner and a payload its event, so no database is needed to judge."""

import base64
import hashlib
import hmac
import json
from dataclasses import dataclass, field


def key_of(path: str) -> bytes:
    """The signing key of the receiver at `path`, which is /TENANT/NUMBER or /DESTINATION/0."""
    return hashlib.sha256(path.encode()).digest()


def secret_of(path: str) -> str:
    """The same key as a secret of Standard Webhooks."""
    return "whsec_" + base64.b64encode(key_of(path)).decode()


@dataclass
class Ledger:
    """The requests of one replica. A payload has its `owner`, its `entity`, and `n`, which rises within the entity.

    A request has `leaked` if it has another owner's payload, or is not signed with the secret of its path. `arrived`
    counts each other job once, and `at_s` has the time of each entity's last one.
    """

    arrived: int = 0
    leaked: int = 0
    inversions: int = 0
    last_s: float = 0.0
    at_s: dict[str, float] = field(default_factory=dict)
    _lanes: dict[tuple[str, str], list[int]] = field(default_factory=dict)

    def has(self, path: str, entity: str, n: int) -> bool:
        """Whether this job has arrived."""
        return n in self._lanes.get((path, entity), ())

    def record(self, path: str, headers: dict[bytes, bytes], body: bytes, now_s: float) -> None:
        """Takes note of a request that is accepted. The names of `headers` are in lower case."""
        event = json.loads(body)
        if event["owner"] != path.split("/")[1] or not _is_signed(path, headers, body):
            self.leaked += 1
            return
        lane = self._lanes.setdefault((path, event["entity"]), [])
        self.inversions += bool(lane) and event["n"] < max(lane)
        if event["n"] not in lane:
            lane.append(event["n"])
            self.arrived += 1
            self.last_s = self.at_s[event["entity"]] = now_s


def _is_signed(path: str, headers: dict[bytes, bytes], body: bytes) -> bool:
    content = b"%s.%s.%s" % (headers.get(b"webhook-id", b""), headers.get(b"webhook-timestamp", b""), body)
    return headers.get(b"webhook-signature") == b"v1," + base64.b64encode(hmac.digest(key_of(path), content, "sha256"))
