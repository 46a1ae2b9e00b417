"""The operations of monitoring."""
