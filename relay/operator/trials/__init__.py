"""Test deliveries to a destination, and dry runs of filters and request templates. None of them inserts a job."""
