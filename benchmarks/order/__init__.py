"""Benchmarks of the cost and latency of lanes, priorities and timers."""
