"""Administration of an installation: backups, the database, diagnosis and incident reports."""
