"""What runs: messages, calls, joins and canvases."""
