"""A retry from a record reaches a join that no call before it has forked."""

import pytest

from flowctl import LocalFlow
from flowctl.services.repairs import failed_calls, retrying

CODE = """
from pathlib import Path

def step(n):
    if not Path("{repaired}").exists():
        raise KeyError(n)
    return n + 1

def is_small(n): return n < 3
def report(failure): pass
def start(n): return n
def substitute(failure): return step(10)
def combine(a, b): return [a, b]
"""
LOOP = """
  - tasks.start -> tasks.step
  - tasks.step -> gate.is_small
  - tasks.step !> tasks.report
  - {from: gate.is_small, to: tasks.step, allow_cycle: true}
  - {from: gate.is_small, to: tasks.combine, on: reject, argument: a}
  - {from: gate.is_small, to: tasks.combine, on: reject, argument: b}
"""
ERROR_PLUG = """
  - tasks.start -> tasks.step
  - tasks.step !> tasks.substitute
  - tasks.substitute !> tasks.report
  - {from: tasks.step, to: tasks.combine, argument: a}
  - {from: tasks.substitute, to: tasks.combine, argument: b}
"""
UNUSED_FORK = f"""{ERROR_PLUG}\
  - gate.is_small -> tasks.step
  - gate.is_small -> tasks.substitute
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("plugs", "result"), [(LOOP, [3, 3]), (ERROR_PLUG, [1, 11]), (UNUSED_FORK, [1, 11])]
)
def test_the_join_runs_after_the_retry(tmp_path, plugs, result):
    repaired = tmp_path / "repaired"
    (tmp_path / "joined_steps.py").write_text(CODE.format(repaired=repaired))
    (tmp_path / "recipe.yaml").write_text(f"""\
network: shop
processors:
  tasks: {{source: {{path: ., module: joined_steps}}, sockets: {{start: {{}}, step: {{}}, report: {{}}, substitute: {{}}, combine: {{}}}}}}
  gate: {{type: gate, source: {{path: ., module: joined_steps}}, sockets: {{is_small: {{}}}}}}
plugs:{plugs}""")

    with LocalFlow() as flow:
        flow.load(tmp_path / "recipe.yaml")
        flow.send("tasks.start", 0)

        repaired.touch()
        control = flow._control
        retrying.retry(control, failed_calls.failures(control, failed_calls.Choice()))
        flow.resume()

        assert flow.results("tasks.combine") == [result]
