"""Measures the cluster and explains its state: status, doctor, charts, metrics and the export of events."""
