"""The packages that a project needs, read from its lock file, pyproject.toml or requirements.txt. Pure."""
