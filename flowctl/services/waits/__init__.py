"""What waits, and why: held calls, values in joins, and messages that no worker consumes."""
