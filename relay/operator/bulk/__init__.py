"""Bulk operations on jobs: redrive, discard, retry, cancel, erase and route."""
