"""Text of hosts, daemons, health, logs and measurements."""
