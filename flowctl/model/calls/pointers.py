"""The position of a step in its canvas, with what a worker must know of the parts around it."""

from functools import lru_cache
from itertools import compress

from msgspec import Struct, structs

from flowctl.model.ids import CallId

Path = tuple[int, ...]
"""The path of a node: indexes of children from the root; chunks of a segment count as children."""
Position = tuple[CallId, Path]
"""A canvas, and the path of a node in it."""

KEEP_MARK = "?"
CAUGHT_MARK = "+"
HANDLER_MARK = "^"
DEADLINE_MARK = "@"
_MARKS = f"{KEEP_MARK}!{CAUGHT_MARK}{HANDLER_MARK}*{DEADLINE_MARK}"
"""The marks in the text of a pointer, in the order of its flags."""
MARKS_AFTER_CAUGHT = _MARKS.partition(CAUGHT_MARK)[2]
_CACHED_POSITIONS = 1024
"""A worker converts the position of each step several times, and the runs of a task share them."""


class Pointer(Struct, frozen=True):
    """The node of a canvas that a call executes."""

    canvas: CallId
    path: Path
    keep: bool = False
    """Whether a failure is omitted, kept or caught here, and so has no dead letter."""
    is_composition: bool = False
    """See `Canvas.is_composition`."""
    is_caught: bool = False
    """With `keep`: whether a task receives the failure, which is then no failure of the run."""
    is_handler: bool = False
    """Whether it is the task of a `catch` or `always`, which also runs in a closed part.

    Its message has neither `keep` nor `is_caught`: a failed undo must not go unnoticed.
    """
    cleans_up: bool = False
    """Whether it is such a task, or follows from one; see `Message.cleans_up`."""
    has_deadline: bool = False
    """Whether a deadline ends it."""

    def text(self) -> str:
        """Return the text for messages.

        >>> Pointer("c1", (0, 17), keep=True).text()
        'c1:0.17?'
        """
        flags = structs.astuple(self)[2:]
        return f"{self.canvas}:{path_text(self.path)}{''.join(compress(_MARKS, flags))}"


def read_pointer(text: str) -> Pointer | None:
    """Return the pointer in a message, or None if there is no valid one.

    >>> read_pointer("c1:0.17?!") == Pointer("c1", (0, 17), keep=True, is_composition=True)
    True
    >>> read_pointer("c1:").path, read_pointer("nonsense"), read_pointer("c1:x")
    ((), None, None)
    """
    canvas, _, marked_path = text.rpartition(":")
    position = _read_position(marked_path)
    return Pointer(CallId(canvas), position[0], *position[1]) if canvas and position else None


def is_in_caught_part(pointer_text: str) -> bool:
    """Return `Pointer.is_caught` without parsing the whole text."""
    return pointer_text.rstrip(MARKS_AFTER_CAUGHT).endswith(CAUGHT_MARK)


@lru_cache(maxsize=_CACHED_POSITIONS)
def _read_position(marked_path: str) -> tuple[Path, tuple[bool, ...]] | None:
    """Return the path and the flags of a pointer."""
    numbers = marked_path.rstrip(_MARKS)
    path = read_path(numbers)
    marks = marked_path[len(numbers) :]
    return None if path is None else (path, tuple(map(marks.__contains__, _MARKS)))


@lru_cache(maxsize=_CACHED_POSITIONS)
def path_text(path: Path) -> str:
    """Return a path as text, such as `0.17`; empty for the root."""
    return ".".join(map(str, path))


def read_path(text: str) -> Path | None:
    """Return the path in a text of `path_text`, or None if it is malformed."""
    parts = text.split(".") if text else []
    if not all(part.isascii() and part.isdigit() and len(part) < 10 for part in parts):
        return None
    return tuple(map(int, parts))
