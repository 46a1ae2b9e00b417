"""The operating system: atomic writes, locks, waking, backoff, polling and processes."""
