"""The listings of alerts, for the shell and the cockpit."""
