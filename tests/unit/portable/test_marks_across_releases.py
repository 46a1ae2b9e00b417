"""Programs of the previous release read marked values as they read such values from each other."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from flowctl.client.values import value_of
from flowctl.model.calls.values import Value
from flowctl.portable.converters.conversion import converter
from flowctl.portable.formats.value_files import ValueWriter
from flowctl.portable.tasks.signatures import Signature
from tests.support.previous_release import extract

SAMPLES = """
from collections import Counter
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo
import pydantic

@dataclass
class Cart:
    price: int
    discount: int = field(init=False, default=0)

class Order(pydantic.BaseModel, extra="forbid"):
    due: datetime
    note: str = ""
    discount: int = pydantic.Field(default=0, exclude=True)

nine = datetime(2030, 3, 30, 9, tzinfo=ZoneInfo("Europe/Berlin"))
cart = Cart(100)
cart.discount = 30
SAMPLES = [
    (datetime, nine),
    (list[datetime], [nine]),
    (Any, (1, [(2, 3)], {"at": (52, 13)})),
    (dict, Counter(tea=5)),
    (dict, Counter()),
    (str | Path, Path("a")),
    (Cart, cart),
    (list[Order], [Order(due=nine, discount=30)]),
]

def function_of(hint):
    def function(value): ...
    function.__annotations__ = {"value": hint}
    return function
"""
PREVIOUS_PROGRAM = """
import json, sys, flowctl
from flowctl.client.values import value_of
from flowctl.model.calls.values import Value
from flowctl.portable.converters.conversion import converter
from flowctl.portable.tasks.signatures import Signature

assert flowctl.__file__.startswith(sys.argv[1])
bodies = []
for (hint, value), (result, arguments) in zip(SAMPLES, json.load(sys.stdin), strict=True):
    found = converter(hint)
    own = json.dumps(found.dump(value))
    expected = repr(found.load(json.loads(own)))

    assert repr(found.load(value_of(Value(result.encode()), keeps_marks=True))) == expected
    assert value_of(Value(result.encode())) == value_of(Value(own.encode()))
    assert repr(Signature(function_of(hint)).load(json.loads(arguments))[1]["value"]) == expected
    bodies.append([own, expected])
print(json.dumps(bodies))
"""


@pytest.mark.slow("releases")
def test_both_releases_read_the_values_of_the_other(tmp_path: Path) -> None:
    names: dict[str, Any] = {"__name__": __name__}
    exec(SAMPLES, names)
    written = [
        (
            ValueWriter().dump(converter(hint).dump(value)).decode(),
            json.dumps(Signature(names["function_of"](hint)).dump((value,), {})),
        )
        for hint, value in names["SAMPLES"]
    ]
    assert all("$flowctl_unset" in body for bodies in written for body in bodies)

    folder = extract(tmp_path)
    command = [sys.executable, "-W", "ignore", "-c", SAMPLES + PREVIOUS_PROGRAM, str(folder)]
    done = subprocess.run(
        command,
        cwd=folder,
        input=json.dumps(written),
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )

    for (hint, _), (body, arrived) in zip(names["SAMPLES"], json.loads(done.stdout), strict=True):
        stored = value_of(Value(body.encode()), keeps_marks=True)
        assert repr(converter(hint).load(stored)) == arrived
