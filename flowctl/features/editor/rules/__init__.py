"""The decisions of the editor. Pure."""
