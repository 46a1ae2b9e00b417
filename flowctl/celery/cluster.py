"""The connection of a process to its cluster, for Celery applications."""

from typing import Any

from flowctl.client.applications import ApplicationCluster


class Cluster(ApplicationCluster[Any]):
    """Finds the networks of `Celery` objects."""

    framework = "celery"
    queue_setting = "the worker's -Q or in task_queues"
    network_setting = 'broker_transport_options = {"network": NAME}'

    def names(self, app: Any) -> tuple[str, str]:
        """Return the option `network` of the transport, and the name of the application."""
        return app.conf.broker_transport_options.get("network") or "", app.main or ""


CLUSTER = Cluster()
