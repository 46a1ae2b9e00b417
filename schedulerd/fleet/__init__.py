"""Placement and scaling of processors, and the health of agents."""
