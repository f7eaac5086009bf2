"""Baseline database cost of delivering one job, for the cost regression tests."""

#: Each entry is (measured value, tolerance factor). A tolerance is needed because batch sizes vary between machines.
BASELINE = {
    "wal_bytes.unordered": (630, 1.3),
    "wal_bytes.ordered": (830, 1.3),
    "buffers_per_job": (20.2, 1.2),
    "dead_tuples_per_job": (2.05, 1.1),
    "statements_per_job": (0.03, 5.0),
}
