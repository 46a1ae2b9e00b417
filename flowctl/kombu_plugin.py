"""Adds the URL `flowctl://` to kombu, and refuses the sends in which another URL overrides it.

kombu has no entry point for transports, but loads those for serializers before Celery's first
connection. It does so in every project whose environment has flowctl, so this module changes
nothing for an application whose settings do not name flowctl.
"""

import sys
from importlib.util import find_spec
from typing import Any

from kombu.transport import TRANSPORT_ALIASES

NO_SERIALIZER = (None, None, "application/x-flowctl")
"""What the entry point has to name; without an encoder and a decoder, kombu never uses it."""
_SENDING = "celery.app.amqp"


class _SendingFinder:
    """Waits for the module by which Celery sends, which cannot be imported while kombu loads.

    A signal would not do, because Celery only logs the errors of handlers.
    """

    @classmethod
    def find_spec(cls, name: str, *_: Any) -> Any:
        """Return a spec for that module which adds the check; None for any other module."""
        if name != _SENDING:
            return None

        sys.meta_path.remove(cls)
        spec: Any = find_spec(name)
        execute = spec.loader.exec_module

        def execute_and_check(module: Any) -> None:
            execute(module)
            _check_sends(module.AMQP)

        spec.loader.exec_module = execute_and_check
        return spec


def _check_sends(amqp_class: Any) -> None:
    from flowctl.portable.celery import hidden_arguments, other_brokers

    create = amqp_class._create_task_sender  # noqa: SLF001

    def create_checked(amqp: Any) -> Any:
        app = amqp.app

        def refuse(task: str) -> None:
            if other_brokers.names_flowctl(app):
                _raise_in_sender(other_brokers.why_elsewhere(app, task))

        if problem := other_brokers.overriding_url(app):
            _raise_in_sender(problem)
        return other_brokers.checked(hidden_arguments.noting_texts(create(amqp)), refuse)

    amqp_class._create_task_sender = create_checked  # noqa: SLF001


def _raise_in_sender(problem: str) -> None:
    """Raise `Misconfigured`, unless this process runs tasks.

    During a migration, Celery's workers finish their chains and retries on the old broker.
    Executors have a separate check.
    """
    if not getattr(sys.modules.get("celery.app.trace"), "_localized", None):
        from flowctl.errors import Misconfigured

        raise Misconfigured(problem)


TRANSPORT_ALIASES.setdefault("flowctl", "flowctl.celery:Transport")
sys.meta_path.insert(0, _SendingFinder)
