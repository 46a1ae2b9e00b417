"""`fork_executors` and `replace_after` are refused where they would have no effect."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from flowctl import LocalFlow
from flowctl.errors import FlowError, Refused
from flowctl.services.networks import recipes
from flowctl.state.calls import previous_release

COMMAND = {"command": ["cat"]}


def write(folder: Path, **keys: Any) -> Path:
    processor = {"source": {"code": "def s(x): return x"}, "sockets": {"s": {}}, **keys}
    file = folder / "flow.yaml"
    file.write_text(json.dumps({"network": "n", "processors": {"p": processor}}))
    return file


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({"fork_executors": True, "source": COMMAND}, "a command has no code to import"),
        ({"fork_executors": True, "container": "python:3"}, "a separate container"),
        ({"fork_executors": True, "resources": {"gpu": 1}}, "starts with other GPUs"),
        ({"replace_after": {"memory": "1G"}, "source": COMMAND}, "is not measured"),
        ({"replace_after": {"memory": "1G"}, "memory": "1G"}, "is never reached"),
    ],
)
def test_a_key_without_effect_is_refused(
    tmp_path: Path, keys: dict[str, Any], message: str
) -> None:
    with LocalFlow() as flow, pytest.raises(FlowError) as refused:
        flow.load(write(tmp_path, **keys))
    (problem,) = refused.value.problems
    assert message in problem.message


@pytest.mark.parametrize("keys", [{"fork_executors": True}, {"replace_after": {"calls": 5}}])
def test_a_key_is_refused_while_daemons_of_the_previous_release_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, keys: dict[str, Any]
) -> None:
    with LocalFlow() as flow:
        flow.load(write(tmp_path, **keys))
        control = flow._control
        spec = structs.replace(recipes.present(control, "n")[0], name="other")
        planned = recipes.plan(control, recipes.from_spec(spec))
        recipes.check(control, planned)
        monkeypatch.setattr(previous_release, "has_daemons", lambda _database: True)
        with pytest.raises(Refused, match=f"would ignore `{min(keys)}` of p"):
            recipes.check(control, planned)
