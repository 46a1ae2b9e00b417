"""The repositories of incident reports."""
