"""Parts that the daemons share: logging, systemd, health endpoints and command lines."""
