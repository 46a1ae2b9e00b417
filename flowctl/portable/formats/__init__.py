"""The formats of values: text, JSON and CSV; references to large values, and their files."""
