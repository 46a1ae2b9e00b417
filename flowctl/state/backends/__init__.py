"""What is specific to SQLite or to Postgres."""
