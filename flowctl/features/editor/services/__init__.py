"""The operations of the editor."""
