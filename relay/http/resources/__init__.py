"""This process's own files, memory, threads and CPU time, whose lack is never a receiver's fault."""
