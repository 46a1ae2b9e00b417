"""How workers and executors are started, and what their parents pass to them."""
