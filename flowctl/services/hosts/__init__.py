"""Installing, upgrading and running the daemons, on this host or over SSH."""
