"""Benchmarks of what inserting jobs costs the application."""
