"""Captured tables: their statements, and what people are told about them. Their triggers are in schema/capture.sql."""
