"""The executors of a worker: start, pass calls, enforce limits, and stop."""
