"""The decisions of hosts. Pure."""
