"""Answers `flowctl gc`: lists the container images that this host does not use, or removes them."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from flowctl.base import decoding
from flowctl.errors import FlowError
from flowctl.model.cluster.requests import ImageQuery, Request

if TYPE_CHECKING:
    from flowctl.services.control import Control

_log = logging.getLogger(__name__)
FindImages = Callable[[float, bool], list[str]]
"""Returns the images unused for so many seconds; removes them if the second argument is true."""


class UnusedImages:
    """Reports the images once; a thread removes them, so that other requests need not wait."""

    def __init__(self, request: Request, find: FindImages, *, agent: str, place: str) -> None:
        self._request_id = request.id
        self._find = find
        self._age = decoding.decode(request.body, ImageQuery).images_unused_for
        self._agent = agent
        self._place = place
        self._thread: threading.Thread | None = None
        self._images: list[str] | None = None

    def respond(self, control: Control) -> None:
        """Start the thread, and report what it has found."""
        from flowctl.services import daemon_requests
        from flowctl.services.maintenance import unused_images

        if self._thread is None:
            # 0 unless a removal was ordered for this request; the images are then only listed.
            ordered = unused_images.permitted_age(control, self._request_id)
            self._thread = threading.Thread(
                target=self._run,
                args=(ordered or self._age, ordered > 0),
                name="images",
                daemon=True,
            )
            self._thread.start()
        elif self._images is not None:
            answer = unused_images.ImagesAnswer(
                agent=self._agent, place=self._place, images=tuple(self._images)
            )
            daemon_requests.respond(control.store, self._request_id, answer)
            self._images = None

    def _run(self, age: float, is_removal: bool) -> None:
        try:
            images = self._find(age, is_removal)
        except (FlowError, OSError) as error:
            _log.warning("cannot remove unused images: %s", error)
            return
        if is_removal:
            _log.info("removed %d unused images for flowctl gc", len(images))
        self._images = images
