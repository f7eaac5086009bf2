"""Compatibility alias: the scripts of Helm charts before 1.8.0 import `Directory` from here."""

from relay.multidb.directory import Directory

__all__ = ["Directory"]
