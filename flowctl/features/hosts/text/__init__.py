"""The tables and texts of hosts. Pure."""
