"""The state of a cluster and its causes: overview, alerts, metrics, graphs and events."""
