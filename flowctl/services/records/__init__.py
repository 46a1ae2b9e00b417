"""Recorded calls: their pages, their retention, and the history of their changes."""
