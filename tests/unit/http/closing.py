"""The time limit for a connection that must be closed at once."""

from relay.http import transport

#: How long a test waits for a connection to close. After IDLE_S, it would be closed for being idle.
CLOSE_S = transport.IDLE_TIMEOUT_S - 5
