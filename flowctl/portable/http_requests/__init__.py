"""HTTP requests of library entries, data processors and alerts."""
