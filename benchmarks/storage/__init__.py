"""Benchmarks of storage costs as the job table grows: buffer reads, WAL and retention."""
