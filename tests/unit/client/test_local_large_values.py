"""Arrays and large values in a `LocalFlow`, between typed tasks."""

from pathlib import Path

import numpy as np
import pytest

from flowctl import LocalFlow

RECIPE = """network: lab
processors:
  p:
    typed: true
    source:
      code: |
        from collections.abc import Iterator
        from dataclasses import dataclass
        import numpy as np
        @dataclass
        class Sample:
            name: str
            values: np.ndarray
        def split(values: np.ndarray) -> Iterator[Sample]:
            for name, half in zip("ab", np.split(values, 2)): yield Sample(name, half)
        def double(sample: Sample) -> np.ndarray: return 2 * sample.values
    sockets:
      split: {stream: true}
      double: double
plugs:
- p.split -> p.double
"""


@pytest.mark.slow
def test_arrays_pass_typed_tasks_and_a_stream(tmp_path: Path) -> None:
    (file := tmp_path / "lab.yaml").write_text(RECIPE)
    values = np.arange(400_000)
    with LocalFlow() as flow:
        flow.load(file)
        flow.send("p.split", values)
        np.testing.assert_array_equal(np.concatenate(flow.results("p.double")), 2 * values)
