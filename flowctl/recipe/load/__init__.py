"""Conversion between the text of a recipe and a checked network."""
