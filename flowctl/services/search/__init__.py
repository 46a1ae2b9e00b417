"""Searches for runs by their business keys."""
