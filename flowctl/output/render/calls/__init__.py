"""Text of calls, runs and messages."""
