"""The state of a cluster and its causes: overview, alerts, metrics, graphs and events."""

from flowctl.lazy_modules import load_on_first_use

load_on_first_use(__name__)
