"""The decisions that need no database, as pure functions and state machines."""
