"""How long the successful calls of a task have taken, by their records."""

from functools import partial

from flowctl.model.addresses import queue_of, split_queue
from flowctl.model.cluster.fleet import LongCall
from flowctl.model.networks.flow import Processor
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.rules import stalls


def longest(
    control: Control, processor: Processor, call: LongCall, network: str = ""
) -> float | None:
    """Return the seconds of the longest successful call or batch like this one; None without any.

    Calls under former names count too. `network` is that of the call, if it was renamed since.
    """
    socket = stalls.socket_of(processor, call)
    size = call.batch_size or (socket.batch.size if socket and socket.batch else 0)
    samples = control.store.call_samples
    read = partial(samples.longest_batch, size=size) if size else samples.longest
    queue = queue_of(network or processor.network, call.socket)
    names = {span.name for span in control.store.renaming.history().spans(queue)}
    durations = (read(*split_queue(name)) for name in names)
    return max((seconds for seconds in durations if seconds is not None), default=None)
