"""Extensions of the daemons: public interfaces, built-in ones, and processes for the others.

An extension is a function that an installed package names as an entry point:

    flowctl.placement_strategies    (PlacementRequest) -> {host name: executors}
    flowctl.scaling_policies        (Load) -> concurrency
    flowctl.host_facts              () -> {label: value}
    flowctl.health_checks           () -> None, or the reason why the host is unhealthy

Later releases may add fields to the inputs, but neither remove nor change any.
"""

from flowctl.extensions.placement import Host, PlacementRequest, balanced, efficient
from flowctl.extensions.scaling import Load, backlog, cpu

__all__ = ["Host", "Load", "PlacementRequest", "backlog", "balanced", "cpu", "efficient"]
