"""The commands of hosts."""
