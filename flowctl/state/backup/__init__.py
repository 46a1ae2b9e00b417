"""Dumps of the database, and their restoring."""
