"""Copies a value with its arrays, tables and files as a receiver gets it, so that a sender can try its constructor."""

from __future__ import annotations

import json
import os
import tempfile
from contextlib import closing, contextmanager
from typing import Any, Iterator, NamedTuple

from flowctl.portable.formats.value_files import WRITTEN, ValueReader, ValueWriter, placeholder


class TrialCopy(NamedTuple):
    """A copy, whose files last for a `with` block."""

    value: Any
    is_large: bool


@contextmanager
def trial_copy(value: Any) -> Iterator[TrialCopy | None]:
    """Yield a copy; None for a value that cannot be sent, or has an open file, which a copy might use up."""
    with tempfile.TemporaryDirectory(prefix="flowctl-") as folder:
        try:
            json.dumps(value, default=_refuse_open_file)
            body = ValueWriter(folder).dump(value)
        except (TypeError, ValueError):
            yield None
            return
        is_large = bool(os.listdir(folder))
        with closing(
            ValueReader(lambda id_: os.path.join(folder, id_ + WRITTEN), folder)
        ) as reader:
            yield TrialCopy(reader.load(body, keeps_marks=True), is_large)


def _refuse_open_file(value: Any) -> None:
    if placeholder(value) == "open file":
        raise ValueError("an open file")
