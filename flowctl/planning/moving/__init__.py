"""Moves executors between agents while they serve, to balance load and empty drained agents."""
