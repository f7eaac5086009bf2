"""Pure helpers that parse and format counts, times, JSON and text files. They do not depend on the domain model."""
