"""`fork_executors` and `replace_after` are refused where they would have no effect."""

import json
from pathlib import Path
from typing import Any

import pytest

from flowctl import LocalFlow
from flowctl.errors import FlowError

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
