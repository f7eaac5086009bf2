"""Makes `sslrootcert=system` work with psycopg's wheel, whose OpenSSL looks for authorities in a folder of its own."""

import os

from psycopg import pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from relay.identity.ca_certificates import find_ca_file


def with_system_roots(dsn: str) -> str:
    """Returns the connection string with the file of the machine's authorities in place of `system`."""
    given = conninfo_to_dict(dsn)
    # A service may have either parameter, which then overrides the variable. Only libpq reads that file.
    variables = {} if given.get("service") or os.environ.get("PGSERVICE") else os.environ
    if pq.__impl__ != "binary" or given.get("sslrootcert", variables.get("PGSSLROOTCERT")) != "system":
        return dsn
    # With `system`, libpq verifies the server's name, and refuses a weaker mode. With a file it would do neither.
    if given.get("sslmode", variables.get("PGSSLMODE")) not in (None, "verify-full") or not (file := find_ca_file()):
        return dsn
    return make_conninfo(dsn, sslrootcert=file, sslmode="verify-full")
