"""Compatibility alias for Helm chart scripts. The code is in `relay.multidb`."""
