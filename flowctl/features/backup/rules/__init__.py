"""The decisions about backups. Pure."""
