"""Works on several databases: on each in turn, or on the one that a page names."""
