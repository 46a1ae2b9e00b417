"""The tables and texts of backups. Pure."""
