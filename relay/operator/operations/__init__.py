"""Which jobs an operator may redrive, discard, retry, cancel or erase, and the report of what was done."""
