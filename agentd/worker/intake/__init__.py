"""From a delivery to a call that may run."""
