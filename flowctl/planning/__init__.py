"""Pure planning functions: a snapshot in, decisions out."""
