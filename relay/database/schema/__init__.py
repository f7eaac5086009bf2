"""Schema migrations, and checks that compare a database with the expected schema."""
