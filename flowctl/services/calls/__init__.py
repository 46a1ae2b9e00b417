"""Making calls: send, wait, cancel, retry and schedule."""
