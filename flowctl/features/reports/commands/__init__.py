"""The commands of incident reports."""
