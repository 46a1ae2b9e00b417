"""The files whose change needs new executors: the code of a source, and what it has in `watch`.

Workers record these files when an executor starts (`worker/executors/loaded_files.py`). `codefiles`
reads only sources, so each watched path is passed to it as an artificial source.
"""

import os
from pathlib import Path

from msgspec.structs import replace

from agentd.provisioning import codefiles
from agentd.provisioning.codefiles import CodeFiles
from flowctl.model.networks.flow import ProcessorSpec, Source, SourceKind

_METADATA = ("*.dist-info/RECORD", "*.dist-info/METADATA")
"""Files that change with each release or build of an installed package; the first found counts."""


def source_of(spec: ProcessorSpec) -> Source:
    """Return a processor's source, which also watches the packages of the interpreter it names."""
    if not spec.interpreter:
        return spec.source
    packages = Path(spec.interpreter).parent.parent.glob("lib/python3*/site-packages")
    return replace(spec.source, watch=tuple({*spec.source.watch, *map(str, packages)}))


def read(source: Source) -> CodeFiles | None:
    """Return the present files of a source, or None if its code cannot change."""
    code = codefiles.read(source)
    if code is None:
        return None
    files = dict(code.files)
    for name in source.watch:
        watched = codefiles.read(_as_source(Path(source.path, name)))
        files |= watched.files if watched else {}
    return CodeFiles(files)


def _as_source(place: Path) -> Source:
    """Return a source with the files representing a file or folder; a command may name any file."""
    if not os.path.isdir(place):  # noqa: PTH112 - also if it may not be entered
        return Source(kind=SourceKind.COMMAND, command=(str(place),))
    packages = {file.parent: file for name in reversed(_METADATA) for file in place.glob(name)}
    if packages or place.name.endswith("-packages"):
        return Source(kind=SourceKind.COMMAND, command=tuple(map(str, packages.values())))
    return Source(kind=SourceKind.PATH, path=str(place))
