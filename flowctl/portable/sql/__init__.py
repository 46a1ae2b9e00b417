"""SQL queries of library entries."""
