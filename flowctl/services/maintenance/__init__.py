"""Administration of an installation: its database, dumps, and unused container images."""
