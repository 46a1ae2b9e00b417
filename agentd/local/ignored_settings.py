"""The settings of a processor that a local run does not apply."""

from __future__ import annotations

from flowctl.model.cluster.placement import Assignment
from flowctl.services.control import current_user


def ignored_settings(assignment: Assignment, *, has_executor: bool) -> list[str]:
    """Return a sentence for each of them; code with its own executor has its limit of memory."""
    spec = assignment.processor.spec
    sentences = []
    if spec.run_as and spec.run_as != current_user().partition("@")[0]:
        sentences.append(f"processor {spec.name} runs as you in local runs, not as {spec.run_as}")
    if spec.memory and not has_executor:
        sentences.append(f"the `memory` of processor {spec.name} is not enforced in local runs")
    limited = [f"processor {spec.name}"] if spec.rate else []
    limited += [socket.name for socket in assignment.sockets if socket.spec.rate]
    sentences += [f"the `rate` of {name} delays no calls in local runs" for name in limited]
    return sentences
