"""The views of alerts in the cockpit."""
