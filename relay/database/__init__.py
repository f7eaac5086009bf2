"""PostgreSQL access: connections, migrations, and SQL statements that belong to no single feature or engine stage."""
