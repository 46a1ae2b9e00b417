"""The operations of the graph."""
