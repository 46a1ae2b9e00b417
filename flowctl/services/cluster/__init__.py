"""Running processors and agents: start, stop, scale, lock, and wait for a state."""
