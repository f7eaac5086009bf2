"""Benchmarks of query captures."""
