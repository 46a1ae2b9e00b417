"""Types of processors: functions, routers, gates, approvals, events, data, schemas and canvases.

All have queues, recorded calls, retries and error plugs. The type determines what the result of the
function means, or what replaces the function.
"""

from enum import StrEnum

from msgspec import Struct


class ProcessorType(StrEnum):
    """What a processor does with its input."""

    TASK = "task"  # forwards the result of the function
    ROUTER = "router"  # functions choose the routes of a value
    GATE = "gate"  # the function accepts or rejects the input
    APPROVAL = "approval"  # no function: a person accepts or rejects the input
    EVENT = "event"  # no function: passes each event to one call that waits for it
    DATA = "data"  # no function: sends a named object
    SCHEMA = "schema"  # no function: forwards input that matches the schema
    PIPELINE = "pipeline"  # a canvas: calls of other sockets, in sequence
    PARALLEL = "parallel"  # a canvas: calls in parallel
    FUNNEL = "funnel"  # a canvas: calls in parallel, then one with their results
    SEGMENT = "segment"  # a canvas: calls with the chunks of a list


TYPE_HELP = (
    "task: run functions; router, gate: select where values go; approval: wait for a person; "
    "event: wait for an event; schema: validate values; "
    "data: send objects; pipeline, parallel, funnel, segment: call other sockets."
)

CANVASES = frozenset(
    {
        ProcessorType.PIPELINE,
        ProcessorType.PARALLEL,
        ProcessorType.FUNNEL,
        ProcessorType.SEGMENT,
    }
)
"""Types that call sockets of other processors and have no code."""
REJECTING = frozenset({ProcessorType.GATE, ProcessorType.APPROVAL})
"""Types that may have plugs with `on: reject`."""
HOLDING = frozenset({ProcessorType.APPROVAL, ProcessorType.EVENT})
"""Types whose calls wait in the database for a decision."""
SOURCELESS = CANVASES | REJECTING | HOLDING | {ProcessorType.DATA, ProcessorType.SCHEMA}
"""Types for which code is optional or not allowed."""
UNMATCHED = "unmatched"
"""The route for values that match no other route."""


class InlineKind(StrEnum):
    """The format of an inline object."""

    JSON = "json"
    CSV = "csv"  # rows as objects, with the keys in the first line
    URL = "url"  # fetched from the URL for each call


class Inline(Struct, frozen=True, kw_only=True):
    """The object that a socket of a `data` processor sends."""

    kind: InlineKind
    text: str
