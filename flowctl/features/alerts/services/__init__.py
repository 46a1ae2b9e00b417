"""The operations of alerts."""
