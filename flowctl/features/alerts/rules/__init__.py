"""The decisions of alerts. Pure."""
