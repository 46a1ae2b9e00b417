"""What the senders of a Celery application use: `broker_transport = "flowctl.celery:Transport"`."""

from celery.signals import beat_init

from flowctl.celery.running_beat import skip_scheduled_entries
from flowctl.celery.transport import Transport

__all__ = ["Transport"]

beat_init.connect(skip_scheduled_entries)
