"""Benchmarks that compare the relay with other job queues ("peers") and with a textbook queue."""
