"""Which functions a plan changes, and whether their applied version can still run.

`flowctl plan --against` uses this to try changed functions on recorded calls. `edited` has what
changed outside of the recipe, in the words of the reports, such as `variables`.
"""

from collections.abc import Collection

from flowctl.model.networks.flow import ProcessorSpec, SocketSpec, SourceKind
from flowctl.model.networks.nodes import CANVASES, HOLDING

_OF_PROCESSOR = {
    "source": "code",
    "type": "code",
    "requirements": "dependencies",
    "python": "dependencies",
    "container": "dependencies",
    "env": "variables",
    "env_file": "variables",
    "typed": "arguments",
    "timeout": "limits",
    "memory": "limits",
}
_OF_SOCKET = {
    "task": "code",
    "routes": "code",
    "inline": "code",
    "stream": "code",
    "schemas": "arguments",
    "batch": "arguments",
    "wait_all": "arguments",
    "timeout": "limits",
}
"""The fields on which the outcome of a call depends, with what reports call them."""
CODE_OF_PROCESSOR = (*(key for key, part in _OF_PROCESSOR.items() if part != "limits"), "canvas")
CODE_OF_SOCKET = tuple(key for key, part in _OF_SOCKET.items() if part != "limits")
"""The fields that decide what a function computes."""
IN_PLACE = (SourceKind.PATH, SourceKind.COMMAND)


def has_functions(processor: ProcessorSpec) -> bool:
    """Return whether the processor itself computes the results of its sockets."""
    return not processor.network and processor.type not in CANVASES | HOLDING


def runs_in_place(processor: ProcessorSpec) -> bool:
    """Return whether its code is in files of the hosts, of which no version is stored."""
    return processor.source.kind in IN_PLACE


def socket_of(processor: ProcessorSpec | None, name: str) -> SocketSpec | None:
    """Return the socket of a processor with this name, if both exist."""
    if not processor:
        return None
    return next((socket for socket in processor.sockets if socket.name == name), None)


def changed_parts(
    old: ProcessorSpec | None, new: ProcessorSpec, socket: SocketSpec, edited: Collection[str]
) -> tuple[str, ...]:
    """Return what changes of a function; `edited` is what changes outside of the recipe."""
    if (before := socket_of(old, socket.name)) is None:
        return ("new",)
    parts = {
        part
        for fields, was, now in ((_OF_PROCESSOR, old, new), (_OF_SOCKET, before, socket))
        for field, part in fields.items()
        if getattr(was, field) != getattr(now, field)
    }
    return tuple(sorted({*parts, *edited}))


def why_applied_is_gone(old: ProcessorSpec, new: ProcessorSpec, edited: Collection[str]) -> str:
    """Return why the applied version of a processor cannot be reproduced; empty if it can."""
    if runs_in_place(old):  # its files may be the new ones by now
        return "the applied files are not stored"
    if old.env_file and ("variables" in edited or not {*old.env_file} <= {*new.env_file}):
        return "the applied values of `env_file` cannot be read"
    return ""
