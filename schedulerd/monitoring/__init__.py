"""Measurements, alerts, export of events, and retention."""
