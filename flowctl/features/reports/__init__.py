"""Incident reports: what a colleague needs to find the cause of a problem."""
