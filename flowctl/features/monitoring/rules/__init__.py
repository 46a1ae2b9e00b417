"""The decisions of monitoring. Pure."""
