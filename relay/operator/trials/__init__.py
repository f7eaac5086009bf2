"""Tries a destination, a filter or the form of a request, and inserts no job."""
