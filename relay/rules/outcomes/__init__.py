"""Classifies HTTP responses and redacts them for storage.

`relay.engine.deliver.outcome` uses the classification to decide what happens to the job.
"""
