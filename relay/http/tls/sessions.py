"""TLS sessions, with which the next connection to an origin needs neither certificates nor signatures."""

import functools
import ssl
import sys
import time
from collections import OrderedDict
from collections.abc import Container
from typing import NamedTuple

from relay.http.tls.certificate import expiry_epoch_s

#: Earlier versions of Python leak 6 KiB each time a session is read (gh-116810), so nothing is resumed there.
RESUMPTION_SUPPORTED = sys.version_info >= (3, 13, 1) or (3, 12, 7) <= sys.version_info < (3, 13)
#: How long the verification of a certificate stands for the sessions that descend from its handshake.
VERIFICATION_TTL_S = 3_600.0


class Peer(NamedTuple):
    """Whom a session belongs to. OpenSSL checks neither the host nor the authorities when it resumes one."""

    context: ssl.SSLContext
    host: str
    port: int


class Verification:
    """The certificate chain that a full TLS handshake verified, and the time when it must be verified again."""

    def __init__(self, tls: ssl.SSLObject) -> None:
        self._at_epoch_s = time.time()
        self._chain = _verified_chain(tls)

    @functools.cached_property
    def until_epoch_s(self) -> float:
        """When a full handshake is due again. Computed lazily, since few hosts get a second connection in time."""
        try:
            return min(self._at_epoch_s + VERIFICATION_TTL_S, *map(expiry_epoch_s, self._chain))
        except ValueError:  # OpenSSL also accepts some encodings that are not DER
            return self._at_epoch_s


def _verified_chain(tls: ssl.SSLObject) -> list[bytes]:
    if sys.version_info >= (3, 13):
        return tls.get_verified_chain()
    # Earlier versions have the method only under a private name. They get security fixes alone, so it stays.
    chain = tls._sslobj.get_verified_chain()  # type: ignore[attr-defined]  # noqa: SLF001
    return [ssl.PEM_cert_to_DER_cert(each.public_bytes()) for each in chain]


class Session(NamedTuple):
    """What OpenSSL needs to resume, and the verification on which it rests."""

    state: ssl.SSLSession
    verification: Verification


class SessionCache:
    """The latest session of each of the `most` peers that were connected to last."""

    def __init__(self, max_size: int) -> None:
        self._most = max_size
        # A number in place of a session is the time until which the peer is offered none.
        self._entries: OrderedDict[Peer, Session | float] = OrderedDict()

    def get(self, peer: Peer) -> Session | None:
        """Return the session to offer. The clock is the system's, as in OpenSSL's own check of a certificate."""
        kept = self._entries.get(peer)
        until_epoch_s = kept.verification.until_epoch_s if isinstance(kept, Session) else kept
        if until_epoch_s is not None and time.time() >= until_epoch_s:
            del self._entries[peer]
            return None
        return kept if isinstance(kept, Session) else None

    def store(self, peer: Peer, offered: Session | None, tls: ssl.SSLObject) -> None:
        """Keep the session of a connection on which the peer has answered; with TLS 1.3, its ticket comes that late."""
        if not RESUMPTION_SUPPORTED or isinstance(self._entries.get(peer), float) or (state := tls.session) is None:
            return
        if state.has_ticket or (state.id and tls.version() != "TLSv1.3"):
            verification = offered.verification if offered and tls.session_reused else Verification(tls)
            self._put(peer, Session(state, verification))

    def suspend(self, peer: Peer) -> None:
        """Offer the peer no session for a while. Some servers fail on a session instead of ignoring it."""
        self._put(peer, time.time() + VERIFICATION_TTL_S)

    def forget(self, contexts: Container[ssl.SSLContext]) -> None:
        """Forget the sessions of contexts that are no longer used, which they would keep in memory."""
        for peer in [each for each in self._entries if each.context in contexts]:
            del self._entries[peer]

    def _put(self, peer: Peer, value: Session | float) -> None:
        self._entries[peer] = value
        self._entries.move_to_end(peer)
        if len(self._entries) > self._most:
            self._entries.popitem(last=False)
