"""What the senders of a Celery application use: `broker_transport = "flowctl.celery:Transport"`."""

from flowctl.celery.transport import Transport

__all__ = ["Transport"]
