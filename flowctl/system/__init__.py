"""Basic operations that exist once for all packages: atomic writes, waking, backoff, polling, processes."""
