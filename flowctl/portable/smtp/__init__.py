"""E-mail of library entries and alerts."""
