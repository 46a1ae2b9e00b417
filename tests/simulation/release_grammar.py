"""Draws the history of a repository, with the jobs, operators' changes and verdicts between its commits."""

import copy
import json
from dataclasses import dataclass, field
from random import Random
from typing import Any

from tests.simulation.graph import Flow

NETWORK = "n"
Files = dict[str, Any]
"""The recipe of a commit."""
_PROCESSORS, _FUNCTIONS = "abc", "fgh"
_STEPS = {
    "push": 8, "revert": 3, "advance": 14, "repeat": 2, "cancel": 1, "promote": 3, "withdraw": 3,
    "abort": 1, "scale": 2, "pause": 1, "pause schedule": 2, "undo": 2, "redo": 1, "restore": 1,
}  # fmt: skip


@dataclass
class ReleaseFlow(Flow):
    """A commit is its index in `commits`, and follows the one before it."""

    commits: list[Files] = field(default_factory=list)
    steps: list[tuple[str, int]] = field(default_factory=list)
    """The name of each step, and a number from which it chooses its object."""

    def describe(self) -> str:
        commits = (f"commit {n}: {json.dumps(files)}" for n, files in enumerate(self.commits))
        return "\n".join([*commits, ", ".join(name for name, _ in self.steps)])


def draw_releases(seed: int) -> ReleaseFlow:
    random = Random(seed)
    first = {"network": NETWORK, "processors": {name: _processor(name, 0) for name in "ab"}}
    first["processors"]["a"]["canary"] = "10%"
    flow = ReleaseFlow(seed, commits=[first])

    for name in random.choices(list(_STEPS), list(_STEPS.values()), k=45):
        if name == "push":
            flow.commits.append(_edited(flow.commits[-1], len(flow.commits), random))
        elif name == "revert":
            flow.commits.append(copy.deepcopy(random.choice(flow.commits[-3:-1] or flow.commits)))
        flow.steps.append((name, random.randrange(1000)))
    return flow


def _processor(name: str, commit: int) -> dict[str, Any]:
    return {"source": {"code": _code(name, commit)}, "sockets": {"f": {}}}


def _code(processor: str, commit: int) -> str:
    return "\n".join(f"def {name}(x=0): return '{processor}{commit}'" for name in _FUNCTIONS)


def _edited(before: Files, commit: int, random: Random) -> Files:
    files = copy.deepcopy(before)
    processors = files["processors"]

    # As in a project, most commits give all processors new code.
    for name in random.choice([[*processors]] * 6 + [["a"], [*processors][1:], []]):
        processors[name]["source"]["code"] = _code(name, commit)
    for _ in range(random.randrange(4)):
        _edit_once(files, commit, random)

    sockets = {f"{name}.{socket}" for name in processors for socket in processors[name]["sockets"]}
    files["plugs"] = [plug for plug in files.get("plugs", []) if {*plug.values()} <= sockets]
    return files


def _edit_once(files: Files, commit: int, random: Random) -> None:
    processors = files["processors"]
    name = random.choice(sorted(processors))
    processor = processors[name]
    function = random.choice(sorted(processor["sockets"]))
    number = random.randint(1, 5)

    match random.choice(["processor", "socket", "setting", "setting", "option", "option", "other"]):
        case "processor":
            other = random.choice(_PROCESSORS[1:])
            if not processors.pop(other, None):
                processors[other] = _processor(other, commit)
                _toggle(processors[other]["sockets"]["f"], random, every="1h", webhook=True)
        case "socket":
            other = random.choice(_FUNCTIONS[1:])
            if processor["sockets"].pop(other, None) is None:
                processor["sockets"][other] = random.choice([{}, {"every": "2h"}])
        case "setting":
            _toggle(processor, random, concurrency=number, timeout=f"{number}s", rate=f"{number}/s")
        case "option":
            options = {"every": f"{number}h", "retry": number, "webhook": True, "hide_input": True}
            _toggle(processor["sockets"][function], random, **options)
        case _:
            _edit_rarely(files, name, function, random)


def _edit_rarely(files: Files, name: str, function: str, random: Random) -> None:
    processors = files["processors"]
    match random.choice(["plug", "plug", "description", "env", "track"]):
        case "plug" if name != (last := max(processors)):
            plug = {"from": f"{name}.{function}", "to": f"{last}.f"}
            files["plugs"] = [] if files.get("plugs") else [plug]
        case "env":
            _toggle(processors[name], random, env={"MODE": str(random.randrange(3))})
        case "track" if name != "a":
            _toggle(processors[name], random, track="errors")
        case _:
            _toggle(files, random, description=f"text {random.randrange(3)}")


def _toggle(values: dict[str, Any], random: Random, **options: Any) -> None:
    """Set one of the options, or remove it if it has this value."""
    key = random.choice(sorted(options))
    if values.pop(key, None) != options[key]:
        values[key] = options[key]
