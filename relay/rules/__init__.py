"""Decision logic shared by the engine and other packages: pure functions and state machines without I/O."""
