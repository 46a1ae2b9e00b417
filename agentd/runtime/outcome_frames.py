"""The frame that ends a call, for every kind of executor."""

from __future__ import annotations

from json.encoder import encode_basestring as _quote
from typing import Any

from .values import JSON, Outcome, encode
from .wire import DONE, FAILED, Wire


def send_outcome(
    wire: Wire, call: dict[str, Any], outcome: Outcome | dict[str, Any], duration: float
) -> None:
    """Send the result of a call, or its failure as `failure_of` returns it."""
    if "reader" in call:
        call.pop("reader").close()
    if isinstance(outcome, dict):
        wire.send(FAILED, encode(dict(outcome, id=call["id"], duration=round(duration, 6))))
        return
    is_plain = outcome.content_type == JSON and outcome.routes is None and not outcome.generator
    if is_plain and "short" in call and not outcome.sends:
        wire.send(DONE, f'{{"duration":{int(duration * 1e6 + 0.5)}e-6}}', outcome.body)
        return
    generator = "true" if outcome.generator else "false"
    routes = "null" if outcome.routes is None else encode(outcome.routes)
    sends = f',"sends":{encode(outcome.sends)}' if outcome.sends else ""
    # Not by `encode`: that would take a tenth of the time of a small call.
    head = (
        f'{{"id":{_quote(call["id"])},"content_type":{_quote(outcome.content_type)},'
        f'"duration":{duration:.6f},"generator":{generator},"routes":{routes}{sends}}}'
    )
    wire.send(DONE, head, outcome.body)
