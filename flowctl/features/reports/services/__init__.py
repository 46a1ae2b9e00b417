"""The operations of incident reports."""
