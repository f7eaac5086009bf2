"""How counts, times, JSON and text files are read and written. Pure, and without any term of the relay."""
