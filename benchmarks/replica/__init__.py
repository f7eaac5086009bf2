"""Benchmarks of a replica's resource usage and limits."""
