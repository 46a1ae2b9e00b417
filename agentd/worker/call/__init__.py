"""One call in the worker: its state, its output, and the messages that follow from its outcome."""
