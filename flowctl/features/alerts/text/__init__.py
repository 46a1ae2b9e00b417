"""The tables and texts of alerts. Pure."""
