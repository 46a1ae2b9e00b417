"""Text of networks and their parts, and of their changes."""
