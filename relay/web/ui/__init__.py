"""The stylesheet, page frame, macros and filters that all of the relay's web pages share."""
