"""Requests that one process stores for another, and their answers."""
