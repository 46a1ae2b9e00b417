"""The tables and texts of monitoring. Pure."""
