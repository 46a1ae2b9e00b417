"""The settings that have changed since a lock file was written, and that hosts do not apply."""
