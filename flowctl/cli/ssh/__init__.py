"""Commands in a context with `ssh`: they run on the host, with the user's files and streams."""
