"""Helm chart scripts import `Directory` from here, because this path also exists in older images."""

from relay.multidb.directory import Directory

__all__ = ["Directory"]
