"""Dispatch: holds the claimed jobs, and starts each when its destination has a free slot."""
