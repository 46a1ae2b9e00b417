"""Records that this scheduler runs, so that users see a standby, and notice when it is missing."""

import logging
import os
import socket
import threading
from contextlib import AbstractContextManager
from typing import Protocol

from msgspec.structs import replace

import flowctl
from flowctl.errors import FlowError
from flowctl.model.cluster.alerts import Alerting
from flowctl.model.cluster.reports import SchedulerBeat
from flowctl.services.control import Control

log = logging.getLogger(__name__)

INTERVAL = 5.0
LOST_AFTER = 12.0
"""Seconds without a heartbeat after which a scheduler is listed as lost."""


class Watch(Protocol):
    """Takes heartbeats as probes of the database."""

    def attempt(self) -> AbstractContextManager[None]:
        """Note whether the database serves the requests in the `with` block."""
        ...

    def read(self) -> Alerting:
        """Return what this scheduler can do for alerts."""
        ...


class Heartbeat:
    """The record of this process."""

    def __init__(self, control: Control, name: str, holder: str, watch: Watch) -> None:
        self._watch = watch
        self._schedulers = control.store.schedulers
        self._beat = SchedulerBeat(
            holder=holder,
            name=name,
            hostname=socket.gethostname(),
            pid=os.getpid(),
            release=flowctl.__version__,
        )
        self._lock = threading.Lock()
        self._is_closed = False
        self._is_recorded = False

    def send(self) -> float:
        """Renew the record; return the seconds until the next time."""
        with self._lock:
            if self._is_closed:
                return INTERVAL
            try:
                with self._watch.attempt():
                    beat = replace(self._beat, alerting=self._watch.read())
                    self._schedulers.beat(beat, LOST_AFTER)
            except FlowError as error:  # the task of the lease reports the database
                log.debug("cannot record the heartbeat: %s", error)
                self._is_recorded = False
            else:
                self._is_recorded = True
        return INTERVAL

    def close(self) -> None:
        """Record the end of this process, unless that would wait for a database that is down."""
        with self._lock:
            self._is_closed = True
            if not self._is_recorded:
                return
            try:
                self._schedulers.stop(self._beat.holder)
            except FlowError as error:
                log.debug("cannot record the end of this scheduler: %s", error)
