"""A failure as a value: the description that error plugs receive, with a mark."""

FAILURE_MARK = "$failure"
"""The key that distinguishes it from a result."""
