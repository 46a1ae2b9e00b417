"""The `Control` of a local run: a private database, queues in memory, and a simulated clock."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import NamedTuple, cast

from agentd.local.memory_broker import MemoryBroker
from agentd.local.simulated_clock import SimulatedClock
from flowctl.base.config.settings import Settings
from flowctl.base.deferred_imports import load_own_modules
from flowctl.broker.base import Broker
from flowctl.services.control import Control, LazyBroker, open_control


class LocalControl(NamedTuple):
    """A `Control`, and its broker and clock with the methods that only a local run has."""

    control: Control
    broker: MemoryBroker
    clock: SimulatedClock


@contextmanager
def open_local(settings: Settings, *, follows_system: bool = True) -> Iterator[LocalControl]:
    """Open the database of a private home for a `with` block.

    See `SimulatedClock` for `follows_system`.
    """
    load_own_modules()  # the folders of processors will come first in `sys.path`
    clock = SimulatedClock(follows_system=follows_system)
    broker = MemoryBroker(clock)
    lazy_broker = LazyBroker(lambda: cast("Broker", broker))
    state = settings.state
    if state.startswith("sqlite:") and "?" not in state:
        # The queues are in memory, so no run could continue after a power cut: syncs are useless.
        state += "?synchronous=off"
    with open_control(replace(settings, state=state), clock=clock) as control:
        local = replace(control, settings=settings, lazy_broker=lazy_broker)
        yield LocalControl(local, broker, clock)
