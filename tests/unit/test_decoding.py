"""Typed decoding in many threads at once; in a process of its own, for what may go wrong ends it."""

import subprocess
import sys
from typing import Any

import msgspec
import pytest

from flowctl.base import decoding

PROGRAM = """
import sys, threading, types
from flowctl.base import decoding

# Threads change all the time, also while one looks a type up.
sys.setswitchinterval(1e-6)
FIELDS = "".join(f"    a{n}: int | None = None\\n" for n in range(10))
SOURCE = (
    "import msgspec\\n"
    f"class A(msgspec.Struct):\\n{FIELDS}    x: 'list[B]' = []\\n"
    f"class B(msgspec.Struct):\\n{FIELDS}    y: 'A | None' = None\\n"
)
TEXT = '{"a1": 2, "x": [{"a1": 3, "y": {"a2": 2, "x": []}}]}'
PLAIN = {"a1": 2, "x": [{"a1": 3, "y": {"a2": 2, "x": []}}]}

for number in range(300):
    name = f"module{number}"
    module = sys.modules[name] = types.ModuleType(name)
    exec(SOURCE, module.__dict__)
    kinds = [module.A, list[module.B], module.B, dict[str, module.A]]
    start = threading.Barrier(4)

    def look(kind):
        start.wait()
        found = [
            decoding.decode(TEXT, module.A), decoding.convert(PLAIN, module.A),
            decoding.json_decoder(module.A).decode(TEXT),
        ]
        decoding.msgpack_decoder(kind)
        seen.extend(each.x[0].y.a2 for each in found)

    seen = []
    threads = [threading.Thread(target=look, args=(kind,)) for kind in kinds]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert seen == [2] * 12, seen
print("well")
"""


@pytest.mark.slow
def test_a_type_is_first_used_by_many_threads() -> None:
    done = subprocess.run(
        [sys.executable, "-X", "faulthandler", "-c", PROGRAM],
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stdout.strip()) == (0, "well"), done.stderr[-2000:]


def test_invalid_value_is_rejected_with_its_location() -> None:
    with pytest.raises(msgspec.ValidationError, match=r"\$\[1\]"):
        decoding.decode('[1, "x"]', list[int])
    with pytest.raises(msgspec.ValidationError, match=r"\$\[1\]"):
        decoding.convert([1, "x"], list[int])
    with pytest.raises(msgspec.DecodeError):
        decoding.decode("{", dict[str, Any])
