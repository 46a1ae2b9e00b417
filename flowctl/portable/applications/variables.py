"""Watches which environment variables an import looks up, and which of them the project reads."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any

_OF_PYTHON = ("os", "_collections_abc", "collections", "posixpath", "ntpath")
_DEFAULTS = {"get": "default", "getenv": "default", "setdefault": "value"}
"""The parameter for the default, by function of `os`."""
SETTINGS_LIBRARIES = (
    "configurations",
    "decouple",
    "dj_database_url",
    "dj_email_url",
    "django_cache_url",
    "environ",
    "environs",
    "pydantic",
    "pydantic_settings",
    "starlette",
)
"""Packages that look variables up for their caller, also under names that they derive."""


class VariableWatch:
    """The variables that this process looks up from now on; copying all of them does not count."""

    def __init__(self, project: str) -> None:
        self.names: set[str] = set()
        """Those that any code has looked up."""
        self.reads: list[dict[str, Any]] = []
        """The lookups of the project, as `probes.VariableRead` describes them."""
        self._project = os.path.join(project, "")
        self._assigned: set[str] = set()
        """The variables that the project has set itself, as its tasks will."""
        self._listed: dict[int, str] = {}
        """The names that an iteration has yielded; a copy looks each up with that very object."""
        self._start()

    def _start(self) -> None:
        """Replace the methods of `os.environ`."""
        environ: Any = type(os.environ)
        get = environ.__getitem__
        put = environ.__setitem__
        iterate = environ.__iter__

        def watched_get(variables: object, name: Any) -> Any:
            if isinstance(name, str) and id(name) not in self._listed:
                self.names.add(name)
                self._note_read(name, _stack())
            return get(variables, name)

        def watched_put(variables: object, name: Any, value: Any) -> None:
            if self._is_own(_outside(_stack(), _OF_PYTHON)[0]):
                self._assigned.add(name)
            put(variables, name, value)

        def watched_iterate(variables: object) -> Iterator[Any]:
            names = list(iterate(variables))  # each is a new object
            frames = _stack()
            for field in _fields_of_settings(frames, names):
                self._note_read(field, frames)
            return iter([self._listed.setdefault(id(name), name) for name in names])

        environ.__getitem__ = watched_get
        environ.__setitem__ = watched_put
        environ.__iter__ = watched_iterate

    def _note_read(self, name: str, frames: list[FrameType]) -> None:
        """Record a lookup if the project makes it, or asks a library for it."""
        caller = self._asking_frame(name, frames)
        if caller is None or name in self._assigned:
            return

        outer = _outside(frames, _OF_PYTHON)
        is_direct = caller is outer[0]
        called = frames[max(0, len(frames) - len(outer) - 1)]
        method = called.f_code.co_name
        if method == "setdefault" and not is_direct:
            return  # a library loads a file, whether or not the project uses this variable
        if method == "setdefault":
            self._assigned.add(name)

        has_default = is_direct and method in _DEFAULTS
        default = called.f_locals.get(_DEFAULTS[method]) if has_default else None
        file = os.path.relpath(caller.f_code.co_filename, self._project)
        self.reads.append(
            {
                "name": name,
                "place": f"{file}:{caller.f_lineno}",
                "default": default if isinstance(default, str) else None,
                "modules": sorted({_module_of(frame) for frame in frames}),
            }
        )

    def _asking_frame(self, name: str, frames: list[FrameType]) -> FrameType | None:
        """Return the code of the project that wants a variable; None if only a library does."""
        callers = _outside(frames, (*_OF_PYTHON, *SETTINGS_LIBRARIES))
        if not callers or self._is_own(callers[0]):
            imports = frames[: len(frames) - len(callers)]
            is_library_import = any(frame.f_code.co_name == "<module>" for frame in imports)
            return callers[0] if callers and not is_library_import else None

        # Any other library reads for the project if the project names the variable.
        for frame in callers:
            if self._is_own(frame):
                return frame if name in frame.f_code.co_consts else None
            if frame.f_code.co_name == "<module>":
                break
        return None

    def _is_own(self, frame: FrameType) -> bool:
        file = frame.f_code.co_filename
        is_inside = os.path.isabs(file) and os.path.realpath(file).startswith(self._project)
        is_installed = f"-packages{os.sep}" in file or _package_of(frame) == "flowctl"
        return is_inside and not is_installed


def _stack() -> list[FrameType]:
    """Return the callers of the watched method, the innermost first."""
    frames = []
    frame: FrameType | None = sys._getframe(2)  # noqa: SLF001
    while frame:
        frames.append(frame)
        frame = frame.f_back
    return frames


def _outside(frames: list[FrameType], packages: tuple[str, ...]) -> list[FrameType]:
    """Return a stack from its first frame that is in none of these packages."""
    for index, frame in enumerate(frames):
        if _package_of(frame) not in packages:
            return frames[index:]
    return []


def _module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def _package_of(frame: FrameType) -> str:
    return _module_of(frame).partition(".")[0]


def _fields_of_settings(frames: list[FrameType], listed: list[Any]) -> Iterator[str]:
    """Yield the variables of the `BaseSettings` of pydantic that is copying all of them, if any."""
    own = (frame for frame in frames[:8] if _package_of(frame) == "pydantic_settings")
    sources = (frame.f_locals.get("self") for frame in own)
    source: Any = next((one for one in sources if hasattr(one, "env_prefix")), None)
    if source is None:
        return

    delimiter = getattr(source, "env_nested_delimiter", None)
    for name, field in source.settings_cls.model_fields.items():
        alias = field.validation_alias
        choices = getattr(alias, "choices", [alias or f"{source.env_prefix}{name}"])
        for choice in choices:
            variable = str(getattr(choice, "path", [choice])[0]).upper()
            inner = (f"{variable}{delimiter}".upper(),) if delimiter else ()
            yield variable
            yield from (
                other
                for other in listed
                if other.upper().startswith(inner) or variable == other.upper() != other
            )
