"""Basic operations shared by all packages: atomic writes, waking, backoff, polling, processes."""
