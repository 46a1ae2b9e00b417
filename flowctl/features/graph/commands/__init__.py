"""The commands of the graph."""
