"""Converts Python values to JSON values and back, by their annotations."""
