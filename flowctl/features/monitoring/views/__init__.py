"""The views of monitoring in the cockpit."""
