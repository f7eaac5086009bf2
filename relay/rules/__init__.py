"""The decisions that the engine and the features share, as pure functions and state machines without I/O."""
