"""Distinguishes local resource exhaustion (file descriptors, memory, threads, ports) from receiver errors."""

import errno
import os
import socket
import ssl
from collections.abc import Sequence

from relay.errors import Resource, ShortageError

_RESOURCE_BY_ERRNO: dict[int, Resource] = {
    errno.EMFILE: "file descriptors",
    errno.ENFILE: "file descriptors",
    errno.ENOMEM: "memory",
    errno.ENOBUFS: "memory",
}


def as_exhaustion_error(error: BaseException | None) -> ShortageError | None:
    """Returns a ShortageError if `error` indicates local resource exhaustion, or else None."""
    match error:
        case ShortageError():
            return error
        case MemoryError() | socket.gaierror(errno=socket.EAI_MEMORY):
            return ShortageError("memory")
        case RuntimeError(args=("can't start new thread",)):
            return ShortageError("threads")
        case socket.gaierror() | ssl.SSLError():  # their `errno` values are not operating system error codes
            return None
        case OSError():
            return next(
                (
                    ShortageError(resource)
                    for code, resource in _RESOURCE_BY_ERRNO.items()
                    if _count_failures(error, code)
                ),
                None,
            )
    return None


def raise_if_exhausted(error: BaseException) -> None:
    """Raises ShortageError if `error` indicates local resource exhaustion."""
    if exhaustion := as_exhaustion_error(error):
        raise exhaustion from error


def require_descriptor() -> None:
    """Raises ShortageError if the process is out of file descriptors.

    getaddrinfo and OpenSSL open files internally. When that fails, they misreport it as an unknown host name or an
    untrusted certificate.
    """
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        raise_if_exhausted(error)


def raise_if_no_port(error: OSError, addresses: Sequence[str], port: int) -> None:
    """Raises ShortageError if connecting to one of `addresses` failed because all ephemeral ports are in use.

    EADDRNOTAVAIL can also mean that this machine has no suitable source address, for example if IPv6 is disabled. Such
    a failure does not raise ShortageError.
    """
    failures = len(addresses) if error.errno == errno.EADDRNOTAVAIL else _count_failures(error, errno.EADDRNOTAVAIL)
    if failures and failures > sum(_has_no_source_address(address, port) for address in addresses):
        raise ShortageError("local ports") from error


def _has_no_source_address(address: str, port: int) -> bool:
    """Whether this machine has no source address from which to reach `address`.

    Connecting a UDP socket chooses a source address, but sends nothing and needs none of TCP's ports.
    """
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((address, port))
    except OSError as error:
        return error.errno == errno.EADDRNOTAVAIL
    return False


def _count_failures(error: OSError, code: int) -> int:
    """Returns how many of the addresses that were tried failed with the errno `code`.

    If the addresses fail with different errors, aiohappyeyeballs reports the errno values only in its message.
    """
    return str(error).count(f"[Errno {code}]") if error.errno is None else int(error.errno == code)
