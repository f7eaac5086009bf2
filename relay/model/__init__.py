"""The relay's domain model as plain values. These modules do no I/O, read no clock and do not validate settings."""
