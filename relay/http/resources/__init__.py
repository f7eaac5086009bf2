"""Local resources: file descriptors, memory, threads and CPU time. Exhausting them is never blamed on a receiver."""
