"""Differences between two networks, and renames and copies of their parts."""
