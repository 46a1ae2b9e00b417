"""The views of the editor in the cockpit."""
