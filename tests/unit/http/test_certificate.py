"""The expiry of a certificate is read as another library reads it."""

import datetime as dt
import ssl

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding

from relay.http.tls.certificate import expiry_epoch_s


def der(expires: dt.datetime) -> bytes:
    issued = trustme.CA().issue_cert("localhost", not_before=dt.datetime(1990, 1, 1, tzinfo=dt.UTC), not_after=expires)
    return ssl.PEM_cert_to_DER_cert(issued.cert_chain_pems[0].bytes().decode())


# Until 2049 the year has two digits.
@pytest.mark.parametrize("year", [1999, 2000, 2049, 2050, 9999])
def test_the_expiry_is_read_in_both_forms_of_a_time(year: int) -> None:
    expires = dt.datetime(year, 12, 31, 23, 59, 58, tzinfo=dt.UTC)
    assert expiry_epoch_s(der(expires)) == expires.timestamp()


def test_a_certificate_that_is_cut_short_is_refused() -> None:
    whole = der(dt.datetime(2040, 1, 1, tzinfo=dt.UTC))
    for length in range(len(whole)):
        with pytest.raises(ValueError, match=r"not DER|not enough values"):
            expiry_epoch_s(whole[:length])


def test_the_expiry_is_read_of_a_certificate_without_a_subject() -> None:
    key, expires = ed25519.Ed25519PrivateKey.generate(), dt.datetime(2040, 1, 1, tzinfo=dt.UTC)
    issuer = x509.Name.from_rfc4514_string("CN=authority")
    builder = x509.CertificateBuilder(issuer, x509.Name([]), key.public_key(), 1).not_valid_after(expires)
    certificate = builder.not_valid_before(expires.replace(year=2020)).sign(key, None)
    assert expiry_epoch_s(certificate.public_bytes(Encoding.DER)) == expires.timestamp()
