"""Copies of arrays, tables and files, on which a sender tries its receiver's constructor."""

from __future__ import annotations

import filecmp
import pickle  # `deepcopy` of a table shares the lists in its cells
import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from flowctl.portable.formats.type_marks import Marked
from flowctl.portable.formats.value_formats import FORMATS, type_name

_SCALARS = (str, int, float, bool, type(None))


class NoCopy(Exception):
    """A value cannot be copied; its send fails, unless it is a pipe."""


class TrialCopies(ExitStack):
    """Makes copies whose files end with its `with` block."""

    def __init__(self) -> None:
        super().__init__()
        self._files: dict[Path, Path] = {}
        """A file is copied once, so that its copies compare equal."""

    def copy(self, written: Any) -> Any:
        """Return converted values that share nothing with the given ones; raises `NoCopy`."""
        if type(written) in _SCALARS:
            return written
        if type(written) is Marked:
            return Marked(self.copy(written.value), written.mark)
        if type(written) is dict:
            return {key: self.copy(item) for key, item in written.items()}
        if type(written) is list:
            return [self.copy(item) for item in written]
        try:
            return self._copy_object(written)
        except (pickle.PicklingError, AttributeError, TypeError, ValueError, OSError) as error:
            raise NoCopy from error

    def changed_files(self) -> list[Path]:
        """Return the files whose copies have another content now."""
        return [
            path
            for path, copy in self._files.items()
            if copy.is_file() and not filecmp.cmp(path, copy, shallow=False)
        ]

    def _copy_object(self, value: Any) -> Any:
        kind = type_name(type(value))
        if kind == "file":
            if value not in self._files:
                self._files[value] = shutil.copyfile(value, self._new_folder() / value.name)
            return self._files[value]
        if kind == "open file":
            value.seek(value.tell())  # raises for a pipe, which a copy would use up
            return self.enter_context(self._through_file(kind, value))
        if type(value).__name__ == "memmap":  # may be larger than the memory
            return self._through_file(kind, value)
        return pickle.loads(pickle.dumps(value))

    def _through_file(self, kind: str, value: Any) -> Any:
        path = self._new_folder() / "value"
        with path.open("wb") as file:
            facts = FORMATS[kind].write(value, file)
        return FORMATS[kind].read(str(path), facts, str)

    def _new_folder(self) -> Path:
        folder = tempfile.mkdtemp(prefix="flowctl-")
        self.callback(shutil.rmtree, folder, ignore_errors=True)
        return Path(folder)
