"""What follows from the fields of `Call`: its columns, and its constructor from a message."""

from collections.abc import Callable
from types import NoneType, UnionType
from typing import Annotated, Any, Concatenate, NamedTuple, get_args, get_origin, get_type_hints

from flowctl.model.calls.calls import Call, Trait
from flowctl.model.calls.messages import Message
from flowctl.model.states import CallStatus


class CallColumn(NamedTuple):
    """A field of `Call`."""

    name: str
    type: Any
    """Without `None`, and the base type of a `NewType`."""
    is_optional: bool
    traits: tuple[Trait, ...]


def _column(name: str, hint: Any) -> CallColumn:
    hint, *traits = get_args(hint) if get_origin(hint) is Annotated else (hint,)
    types = get_args(hint) if isinstance(hint, UnionType) else (hint,)
    base = getattr(types[0], "__supertype__", types[0])
    return CallColumn(name, base, NoneType in types, tuple(traits))


_HINTS = get_type_hints(Call, include_extras=True)
CALL_COLUMNS = tuple(_column(name, _HINTS[name]) for name in Call.__struct_fields__)


def _constructor() -> Any:
    """Generate `call_of`, as dataclasses do; passing fields by position is three times as fast."""
    defaults = dict(zip(Call.__struct_fields__[::-1], Call.__struct_defaults__[::-1], strict=False))
    keywords = []
    values = []
    for name, _, is_optional, traits in CALL_COLUMNS:
        if Trait.FROM_MESSAGE in traits:
            values.append(f"message.{name}")
            continue
        values.append(name)
        has_default = is_optional or name in defaults
        keywords.append(f"{name}=defaults.get({name!r})" if has_default else name)
    source = f"lambda message, *, {', '.join(keywords)}: Call({', '.join(values)})"
    return eval(source, {"Call": Call, "defaults": defaults})


call_of: Callable[Concatenate[Message, ...], Call] = _constructor()
"""Return the record of the call that a message starts.

The keywords are the fields of `Call` that do not come from the message; optional ones default to
None.
"""


def queued_call(message: Message, network: str, socket: str) -> Call:
    """Return the record of a call that a function has sent, and that no worker has received."""
    return call_of(
        message,
        network=network,
        socket=socket,
        status=CallStatus.QUEUED,
        worker="",
        agent="",
        outputs=0,
    )
