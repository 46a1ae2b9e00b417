"""Renames of networks and processors, which change the rows of several subjects at once."""
