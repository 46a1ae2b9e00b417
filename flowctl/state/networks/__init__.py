"""The desired state: networks and their parts, secrets, locks and the change log."""
