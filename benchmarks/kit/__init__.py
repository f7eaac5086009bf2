"""Shared benchmark code: the systems under test ("sides"), receivers, jobs and CPU meters."""
