"""The frame that ends a call, for every kind of executor.

`call` is the head of the CALL frame, with what the executor has added (`wire.py`). It has `short`
if it came as a SHORT_CALL, whose DONE may omit all defaults; `reader` if files of large values were
opened for it; and `is_counted` if `report_collected` was called for it.
"""

from __future__ import annotations

from json.encoder import encode_basestring as _quote
from typing import Any

from .lifetime import lifetime
from .values import JSON, Outcome, encode
from .wire import COLLECTED, DONE, FAILED, Wire


def report_collected(call: dict[str, Any], *, is_final: bool) -> None:
    """Report how many sends of a call wait for its outcome.

    The worker records them if they are dropped.
    """
    call["is_counted"] = True
    head = {"id": call["id"], "count": len(call["sends"]), "is_final": is_final}
    call["wire"].send(COLLECTED, encode(head))


def send_outcome(
    wire: Wire, call: dict[str, Any], outcome: Outcome | dict[str, Any], duration: float
) -> None:
    """Send the result of a call, or its failure as `failure_of` returns it.

    The entries of `call["report"]` are added to the head, whatever the outcome is.
    """
    if "is_reported" in call:  # by its hard time limit
        return

    if lifetime.is_limited:
        lifetime.record_end(call)
    if "reader" in call:
        call.pop("reader").close()

    if isinstance(outcome, dict):
        _send_failure(wire, call, outcome, duration)
        return

    report = call.get("report")
    is_plain = outcome.content_type == JSON and outcome.routes is None and not outcome.generator
    if is_plain and "short" in call and not outcome.sends and not report:
        wire.send(DONE, f'{{"duration":{round(duration * 1e6)}e-6}}', outcome.body)
        return

    generator = "true" if outcome.generator else "false"
    routes = "null" if outcome.routes is None else encode(outcome.routes)
    if outcome.sends:
        report = {**(report or {}), "sends": [*outcome.sends, *(report or {}).get("sends", ())]}
    more = f",{encode(report)[1:-1]}" if report else ""
    # Not by `encode`: that would take a tenth of the time of a small call.
    head = (
        f'{{"id":{_quote(call["id"])},"content_type":{_quote(outcome.content_type)},'
        f'"duration":{duration:.6f},"generator":{generator},"routes":{routes}{more}}}'
    )
    wire.send(DONE, head, outcome.body)


def _send_failure(
    wire: Wire, call: dict[str, Any], outcome: dict[str, Any], duration: float
) -> None:
    report = call.get("report")
    for head in (call, *(member for member, _size in call.get("batch", ()))):
        if "is_counted" in head:
            report_collected(head, is_final=True)
    failure = {**outcome, **(report or {}), "id": call["id"], "duration": round(duration, 6)}
    if outcome.get("is_input"):  # they leave if it is a handler
        failure["sends"] = [*call.get("sends", ()), *failure.get("sends", ())]
    wire.send(FAILED, encode(failure))
