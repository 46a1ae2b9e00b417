"""`context.tags`: the worker reads them on request, so a call that needs none pays nothing."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from typing import Any

from flowctl.portable.tasks import sending

from .sends import Sends


class CallTags(Mapping[str, str]):
    """The tags of a call; `call` is the head of its CALL frame."""

    def __init__(self, call: dict[str, Any]) -> None:
        self._call = call
        self._known: dict[str, str] | None = None

    def __getitem__(self, name: str) -> str:
        return self._tags[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._tags)

    def __len__(self) -> int:
        return len(self._tags)

    def __repr__(self) -> str:
        return repr(self._tags)

    @property
    def _tags(self) -> dict[str, str]:
        if self._known is None:
            self._known = self._read()
        return self._known

    def _read(self) -> dict[str, str]:
        sends = sending.dispatcher()
        if self._call["wire"].has_reader or not isinstance(sends, Sends):
            return self._request()
        # Outside of a call, the main thread reads the wire, and this thread would take its frames.
        with sends.requesting:
            if sends.running is None or sends.pid != os.getpid():
                raise RuntimeError("read context.tags while the call runs, and in its process")
            return self._request()

    def _request(self) -> dict[str, str]:
        call_id = self._call["id"]
        return dict(self._call["wire"].request(call_id, "tags", call_id))
