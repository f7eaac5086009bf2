"""How a replica serves several databases: which of them, when it connects, and in which order they claim."""
