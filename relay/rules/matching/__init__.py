"""Which jobs a destination wants: topics, filters, and the rules that discard a job unsent."""
