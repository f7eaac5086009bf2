"""Multi-database support for commands: selecting the target databases, and the combined `relay status` overview."""
