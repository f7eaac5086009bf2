"""For several databases: the checks across them, the check of wake requests, and catching up on a missed sync."""

# The scripts of the charts before 1.8.0 import it from here.
from relay.multidb.directory import Directory

__all__ = ["Directory"]
