"""Answers `flowctl gc`: lists the container images that this host does not use, or removes them."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from flowctl.errors import FlowError
from flowctl.model.cluster.log_requests import Ask

if TYPE_CHECKING:
    from flowctl.services.control import Control

_log = logging.getLogger(__name__)
FindImages = Callable[[float, bool], list[str]]
"""Returns the images that were not used for so many seconds; removes them if the second value is true."""


class UnusedImages:
    """Reports the images once; a thread removes them, so that other requests need not wait."""

    def __init__(self, ask: Ask, age: float, find: FindImages, *, agent: str, place: str) -> None:
        self._ask, self._age, self._find = ask, age, find
        self._agent, self._place = agent, place
        self._thread: threading.Thread | None = None
        self._found: list[str] | None = None

    def tell(self, control: Control) -> None:
        """Start the thread, and report what it has found."""
        from flowctl.services.maintenance import unused_images

        if self._thread is None:
            ordered = unused_images.ordered_age(control, self._ask.id)
            self._thread = threading.Thread(
                target=self._run,
                args=(ordered or self._age, ordered > 0),
                name="images",
                daemon=True,
            )
            self._thread.start()
        elif self._found is not None:
            answer = unused_images.Answer(
                agent=self._agent, place=self._place, images=tuple(self._found)
            )
            control.store.log_requests.tell(self._ask.id, [msgspec.json.encode(answer).decode()])
            self._found = None

    def _run(self, age: float, is_removal: bool) -> None:
        try:
            found = self._find(age, is_removal)
        except (FlowError, OSError) as error:
            _log.warning("cannot remove unused images: %s", error)
            return
        if is_removal:
            _log.info("removed %d unused images for flowctl gc", len(found))
        self._found = found
