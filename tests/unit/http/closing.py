"""The timeout for tests that expect a connection to be closed immediately."""

from relay.http import transport

#: How long a test waits for a connection to close. It must be below `IDLE_TIMEOUT_S`, which closes any idle connection.
CLOSE_S = transport.IDLE_TIMEOUT_S - 5
