"""Notifications about changes of the desired state and new due times, which replace polling.

They contain no data and may be lost, with the connection or behind a transaction pooler. So
listeners also poll, at long intervals while `is_listening` is true.
"""

import threading
from collections.abc import Callable, Mapping
from contextlib import closing
from selectors import EVENT_READ

from flowctl.base.system.descriptor_events import new_selector
from flowctl.base.system.waker import Waker
from flowctl.state.db.drivers import Channel, Driver, Topic

RETRY_DELAY = 2.0
"""Seconds between attempts to listen."""


class ChangeListener(threading.Thread):
    """Calls the function of a topic in this thread, soon after each notification about it."""

    def __init__(self, driver: Driver, acts: Mapping[Topic, Callable[[], None]]) -> None:
        super().__init__(name="listener", daemon=True)
        self.is_listening = False
        """Whether the connection for notifications is open, and not through a pooler."""
        self._driver = driver
        self._acts = acts
        self._waker = Waker()

    def run(self) -> None:
        """Listen until `close`, reconnecting when needed."""
        with closing(self._waker):
            over = False
            while not over:
                try:
                    with closing(self._driver.listen(self._acts.keys())) as channel:
                        over = self._attend(channel)
                except self._driver.errors, OSError:
                    self._stop_relying()
                    over = self._pause()

    def _stop_relying(self) -> None:
        """Wake those who sleep for long because they expect notifications."""
        was_listening = self.is_listening
        self.is_listening = False
        if was_listening:
            for act in self._acts.values():
                act()

    def _pause(self) -> bool:
        """Wait before another attempt; return whether `close` was called."""
        with new_selector() as selector:
            selector.register(self._waker, EVENT_READ)
            return bool(selector.select(RETRY_DELAY))

    def _attend(self, channel: Channel) -> bool:
        """Act after each notification; return True when `close` was called."""
        self.is_listening = channel.is_reliable
        with new_selector() as selector:
            selector.register(channel, EVENT_READ)
            end = selector.register(self._waker, EVENT_READ)

            topics = set(self._acts)  # for what has happened before this connection
            while True:
                # A pooler can pass on notifications that another client has asked for.
                for topic in topics & self._acts.keys():
                    self._acts[topic]()
                if end in dict(selector.select()):
                    return True
                topics = channel.take()

    def close(self) -> None:
        """Stop listening."""
        self.is_listening = False
        self._waker.wake()
        self.join(5.0)
