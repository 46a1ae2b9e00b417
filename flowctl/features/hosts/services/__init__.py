"""The operations of hosts."""
