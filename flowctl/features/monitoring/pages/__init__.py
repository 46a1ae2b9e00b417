"""The listings of monitoring, for the shell and the cockpit."""
