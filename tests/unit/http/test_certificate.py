"""The expiry of a certificate is read as another library reads it."""

import datetime as dt
import ssl

import pytest
import trustme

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
