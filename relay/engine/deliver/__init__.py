"""Deliver: makes one HTTP request for a job, and decides from the answer what becomes of it."""
