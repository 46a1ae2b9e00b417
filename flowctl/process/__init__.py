"""Parts of long-running processes: logging, systemd, health endpoints, locks and wake-ups."""
