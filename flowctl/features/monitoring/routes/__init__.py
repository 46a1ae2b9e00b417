"""The HTTP routes of monitoring."""
