"""The repositories of alerts."""
