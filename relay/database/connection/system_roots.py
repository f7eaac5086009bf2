"""Makes `sslrootcert=system` work with psycopg's binary wheel, whose bundled OpenSSL uses its own CA directory."""

import os

from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.identity.ca_certificates import system_ca_file


def with_system_roots(dsn: str) -> str:
    """Returns the connection string with `sslrootcert=system` replaced by the path of the system's CA bundle."""
    parameters = conninfo_to_dict(dsn)
    # Ignore the environment if a service is named: the service file, which only libpq reads, may override PGSSLROOTCERT
    # and PGSSLMODE.
    environment = {} if parameters.get("service") or os.environ.get("PGSERVICE") else os.environ
    if pq.__impl__ != "binary" or parameters.get("sslrootcert", environment.get("PGSSLROOTCERT")) != "system":
        return dsn
    # With `system`, libpq defaults to verify-full and rejects weaker modes. With a file path it does neither, so set
    # verify-full explicitly, and leave weaker modes for libpq to reject.
    if parameters.get("sslmode", environment.get("PGSSLMODE")) not in (None, "verify-full") or not (
        file := system_ca_file()
    ):
        return dsn
    return make_conninfo(dsn, sslrootcert=file, sslmode="verify-full")
