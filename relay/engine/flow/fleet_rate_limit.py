"""Divides a destination's rate limit for the whole fleet among the replicas.

Each replica computes its own share from what its heartbeats find in outbox.replica, so that the shares of all never
exceed the limit:

- The limit is the lowest one that a live replica has configured.
- A limit of n requests a second is divided equally among at most n replicas, and at least one. So a limit of 0.1
  requests a second belongs to one replica, and no share is less than half a request a second. Rendezvous hashing
  chooses the replicas: when one joins or ends, few others change.
- A share is valid for three heartbeats, counted from before its heartbeat was sent. Only after that do the others stop
  counting a replica that was killed or frozen.
- A replica gets a share only when every other one knows it and has reduced its own, which takes one heartbeat.
- While a heartbeat is under way, others may have read it before its reply arrives. So the old share ends 1 s after the
  next heartbeat is sent, unless the reply brings a new one.
"""

import hashlib
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from relay.model.fleet import ALIVE_S, HEARTBEAT_S, Peer

#: How long a share lasts after the next heartbeat was sent, in seconds.
REPLY_S = 1.0


@dataclass(frozen=True, slots=True)
class Share:
    """What one replica may send to one destination: `rate_per_s` until `until_s`, on its monotonic clock."""

    rate_per_s: float
    until_s: float


NO_SHARE = Share(0.0, -math.inf)


def first_request_s(rate_per_s_total: float) -> float:
    """The least time until a new replica sends: its share begins with its second heartbeat, and without a token."""
    return HEARTBEAT_S + 1 / rate_per_s_total


class Shares:
    """The shares of the replica `name`, by destination."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._shares: dict[str, Share] = {}
        # When the first heartbeat was sent whose reply is missing.
        self._unanswered_s: float | None = None

    def before_heartbeat(self, now_s: float) -> dict[str, Share]:
        """Returns the shares to use during a heartbeat.

        They expire within REPLY_S of the first unanswered heartbeat.
        """
        if self._unanswered_s is None:
            self._unanswered_s = now_s
        until_s = self._unanswered_s + REPLY_S
        return {name: replace(each, until_s=min(each.until_s, until_s)) for name, each in self._shares.items()}

    def after_heartbeat(self, sent_s: float, peers: Sequence[Peer]) -> dict[str, Share]:
        """Returns the shares after a heartbeat, sent at `sent_s`, that found these live replicas, this one included."""
        self._unanswered_s = None
        known = all(peer.knows for peer in peers)
        limits: dict[str, dict[str, float]] = {}
        for peer in peers:
            for destination, limit in peer.rate_totals.items():
                limits.setdefault(destination, {})[peer.name] = limit
        shares = {}
        for destination, by_replica in limits.items():
            if self._name in by_replica:
                shares[destination] = share = Share(self._rate(destination, by_replica), sent_s + ALIVE_S)
                if not known:
                    old = self._shares.get(destination, NO_SHARE)
                    shares[destination] = replace(old, rate_per_s=min(old.rate_per_s, share.rate_per_s))
        self._shares = shares
        return shares

    def _rate(self, destination: str, limits: Mapping[str, float]) -> float:
        """This replica's part of the lowest of the limits that replicas have configured for a destination."""
        limit = min(limits.values())
        most = max(1, math.floor(limit))
        sharing = sorted(limits, key=lambda name: _weight(destination, name))[:most] if most < len(limits) else limits
        return limit / len(sharing) if self._name in sharing else 0.0


def _weight(destination: str, name: str) -> bytes:
    return hashlib.blake2b(f"{destination} {name}".encode(), digest_size=8).digest()
