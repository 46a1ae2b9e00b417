"""The installation and the daemons on this machine."""
