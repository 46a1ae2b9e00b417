"""Answers `flowctl gc`: lists the unused images or cache folders of this host, or removes them."""

import logging
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from flowctl.base import decoding
from flowctl.errors import FlowError
from flowctl.model.cluster.requests import CacheQuery, ImageQuery, Request, RequestKind
lazy from flowctl.services import daemon_requests
lazy from flowctl.services.maintenance.host_cleaning import (
    CACHES,
    IMAGES,
    CleaningAnswer,
    permitted_age,
)

if TYPE_CHECKING:
    from flowctl.services.control import Control

_log = logging.getLogger(__name__)
FindImages = Callable[[float, bool], list[str]]
"""Returns the images unused for so many seconds; removes them if the second argument is true."""
FindFolders = Callable[[float, bool], dict[str, int]]
"""The same for the folders of the cache, with their sizes."""


class CleaningResponse:
    """Reports once; a thread does the removal, so that other requests need not wait."""

    def __init__(
        self, request: Request, images: FindImages, folders: FindFolders, *, agent: str, place: str
    ) -> None:
        self._request = request
        self._find_images = images
        self._find_folders = folders
        self._agent = agent
        self._place = place
        self._thread: threading.Thread | None = None
        self._answer: CleaningAnswer | None = None

    def respond(self, control: Control) -> None:
        """Start the thread, and report what it has found."""
        if self._thread is None:
            self._thread = threading.Thread(
                target=self._run, args=self._read_order(control), name="cleaning", daemon=True
            )
            self._thread.start()
        elif self._answer is not None:
            daemon_requests.respond(control.store, self._request.id, self._answer)
            self._answer = None

    def _read_order(self, control: Control) -> tuple[str, float, bool]:
        """Return the kind, the age, and whether an administrator has permitted the removal."""
        body = self._request.body
        if self._request.kind is RequestKind.UNUSED_IMAGES:
            kind, age = IMAGES, decoding.decode(body, ImageQuery).images_unused_for
        else:
            kind, age = CACHES, decoding.decode(body, CacheQuery).folders_unused_for

        permitted = permitted_age(control, kind, self._request.id)
        return kind, permitted or age, permitted > 0

    def _run(self, kind: str, age: float, is_removal: bool) -> None:
        try:
            images = self._find_images(age, is_removal) if kind == IMAGES else []
            folders = self._find_folders(age, is_removal) if kind == CACHES else {}
        except (FlowError, OSError) as error:
            _log.warning("cannot remove unused %s: %s", kind, error)
            self._answer = CleaningAnswer(agent=self._agent, error=str(error))
            return

        if is_removal:
            _log.info("removed %d unused %s for flowctl gc", len(images or folders), kind)
        self._answer = CleaningAnswer(
            agent=self._agent, place=self._place, images=tuple(images), folders=folders
        )
