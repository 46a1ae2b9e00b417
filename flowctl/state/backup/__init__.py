"""Dumps of the database, excerpts for reports, and restoring."""
