"""Tells the errors that mean a lack of this process's own resources from those that a receiver caused."""

import errno
import os
import socket
import ssl
from collections.abc import Sequence

from relay.errors import Resource, ShortageError

_LACKS: dict[int, Resource] = {
    errno.EMFILE: "file descriptors",
    errno.ENFILE: "file descriptors",
    errno.ENOMEM: "memory",
    errno.ENOBUFS: "memory",
}


def as_exhaustion_error(error: BaseException | None) -> ShortageError | None:
    """Return what the process lacks, if that is what `error` says."""
    match error:
        case ShortageError():
            return error
        case MemoryError() | socket.gaierror(errno=socket.EAI_MEMORY):
            return ShortageError("memory")
        case RuntimeError(args=("can't start new thread",)):
            return ShortageError("threads")
        case socket.gaierror() | ssl.SSLError():  # their numbers are not the system's
            return None
        case OSError():
            return next((ShortageError(what) for number, what in _LACKS.items() if _times(error, number)), None)
    return None


def raise_if_exhausted(error: BaseException) -> None:
    """Raise ShortageError if `error` says that the process lacks something."""
    if found := as_exhaustion_error(error):
        raise found from error


def require_descriptor() -> None:
    """Raise ShortageError if no file can be opened now.

    The resolver and OpenSSL open files of their own. If they cannot, they report an unknown name or certificate.
    """
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        raise_if_exhausted(error)


def raise_if_no_port(error: OSError, addresses: Sequence[str], port: int) -> None:
    """Raise ShortageError if connecting to one of `addresses` failed because all local ports are in use.

    The same error means that this machine has no address from which to reach the receiver, as with IPv6 turned off.
    """
    failures = len(addresses) if error.errno == errno.EADDRNOTAVAIL else _times(error, errno.EADDRNOTAVAIL)
    if failures and failures > sum(_lacks_source(address, port) for address in addresses):
        raise ShortageError("local ports") from error


def _lacks_source(address: str, port: int) -> bool:
    """Whether this machine has no source address from which to reach `address`.

    Connecting a UDP socket chooses a source address, but sends nothing and needs none of TCP's ports.
    """
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, port))
    except OSError as error:
        return error.errno == errno.EADDRNOTAVAIL
    return False


def _times(error: OSError, number: int) -> int:
    """Return how many addresses failed with the errno `number`.

    If the addresses of a name fail in different ways, aiohappyeyeballs has their numbers only in its text.
    """
    return str(error).count(f"[Errno {number}]") if error.errno is None else int(error.errno == number)
