"""Access to PostgreSQL: connections, migrations, and the statements that no feature or stage of the engine owns."""
