"""What the delivery of one job usually costs the database."""

#: The measured count, and the factor by which a test lets it be exceeded, since batches are fuller on some machines.
BASELINE = {
    "wal_bytes.unordered": (630, 1.3),
    "wal_bytes.ordered": (830, 1.3),
    "buffers_per_job": (20.2, 1.2),
    "dead_tuples_per_job": (2.05, 1.1),
    "statements_per_job": (0.03, 5.0),
}
