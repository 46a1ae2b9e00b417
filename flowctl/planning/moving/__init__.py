"""Moves executors between agents while they serve: to balance the load, and to empty drained agents."""
