"""The views of the graph in the cockpit."""
