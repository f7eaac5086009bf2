"""Installs the network guard, so that it covers every test and helper program that imports this package."""

from tests.support.guard import network_guard

network_guard.install()
