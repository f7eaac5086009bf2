"""Every test and every program of this folder runs behind the network guard, since it imports this package first."""

from tests.support.guard import network_guard

network_guard.install()
