"""Pure functions that format values as tables, lines and JSON documents."""
