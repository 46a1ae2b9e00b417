"""Runs of a recipe on this machine, from start to end."""
