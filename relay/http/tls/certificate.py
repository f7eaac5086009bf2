"""Parses the validity period of DER certificates. The `ssl` module exposes it only for the leaf, not for the chain."""

import datetime as dt

_VERSION, _UTC_TIME, _INDEFINITE = 0xA0, 0x17, 0x80


def expiry_epoch_s(der: bytes) -> float:
    """Returns `notAfter` (RFC 5280, section 4.1) of a certificate that OpenSSL has verified. Raises ValueError."""
    return validity_epoch_s(der)[1]


def validity_epoch_s(der: bytes) -> tuple[float, float]:
    """Returns a certificate's `notBefore` and `notAfter`. Raises ValueError."""
    [(_, certificate)] = _parse_der(der)
    (_, signed), *_ = _parse_der(certificate)
    _serial, _algorithm, _issuer, (_, validity), *_ = (
        element for element in _parse_der(signed) if element[0] != _VERSION
    )
    not_before, not_after = _parse_der(validity)
    return _epoch_s(*not_before), _epoch_s(*not_after)


def _epoch_s(tag: int, text: bytes) -> float:
    if tag == _UTC_TIME:
        text = (b"19" if text >= b"50" else b"20") + text
    return dt.datetime.fromisoformat(f"{text[:8].decode()}T{text[8:].decode()}").timestamp()


def _parse_der(data: bytes) -> list[tuple[int, bytes]]:
    """Splits DER-encoded `data` into the (tag, content) pairs of its top-level elements."""
    elements = []
    while data:
        (tag, length), start = data[:2], 2
        if length & 0x80:
            start += length & 0x7F
            length = int.from_bytes(data[2:start])
        if data[1] == _INDEFINITE or length > len(data) - start:
            raise ValueError("not DER")
        elements.append((tag, data[start : start + length]))
        data = data[start + length :]
    return elements
