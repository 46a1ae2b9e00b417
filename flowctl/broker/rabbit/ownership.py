"""Distinguishes queues of flowctl from those of other applications with the same names.

AMQP cannot read the arguments of a queue, but the refusal of a declaration names the first one that
differs.

So `is_foreign`, a script (`channel_script.py`), declares the queue repeatedly, each time with the
value that the last refusal named. A difference outside `_VARIABLE` shows another application. If it
cannot decide, the queue counts as flowctl's.
"""

import re

from pika.exceptions import ChannelClosedByBroker

from flowctl.broker.base import QueueSpec
from flowctl.broker.rabbit.arguments import DELAY, queue_arguments
from flowctl.broker.rabbit.channel_script import Script, declare_queue
from flowctl.broker.rabbit.connection import is_other
from flowctl.errors import ForeignQueue
from flowctl.model.addresses import QueueName

_VARIABLE = {
    "x-message-ttl": int,
    "x-max-length": int,
    "x-overflow": str,
    "x-dead-letter-exchange": str,
    "x-dead-letter-routing-key": str,
    "x-dead-letter-strategy": str,
}
"""The arguments in which queues of flowctl differ from each other."""
_DIFFERENCE = re.compile(
    r"inequivalent arg '(?P<name>[^']+)'.* but current is "
    r"(?:none|(?:the value )?'(?P<value>[^']*)')"
)


def is_foreign(queue: QueueName) -> Script[bool]:
    """Return whether an existing queue has arguments that flowctl gives to none."""
    if queue.startswith(DELAY):
        return False

    arguments = queue_arguments(QueueSpec(name=queue))
    for _ in range(len(_VARIABLE) + 1):
        try:
            yield declare_queue(queue, arguments)
        except ChannelClosedByBroker as error:
            # With long names, the broker cuts its message short.
            match = _DIFFERENCE.search(error.reply_text) if is_other(error) else None
            if match is None:
                return False

            name = match["name"]
            value = match["value"]
            if name not in _VARIABLE:
                return True
            arguments = {key: known for key, known in arguments.items() if key != name}
            if value is not None:
                arguments[name] = _VARIABLE[name](value)
        else:
            return False
    return False


def foreign_queue(queue: QueueName) -> ForeignQueue:
    """Return the error for a queue that flowctl needs, but did not create."""
    return ForeignQueue(
        f'queue "{queue}" belongs to another application',
        remedy="rename the network or the processor, give flowctl its own virtual host,"
        " or delete that queue",
    )
