"""Measures the cluster and explains its state.

It has status, doctor, charts, metrics and the export of events.
"""
