"""Draws networks as graphs, in the shell and the cockpit."""
