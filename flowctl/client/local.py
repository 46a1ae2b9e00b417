"""Run a recipe in one process, without daemons: `flowctl run --local` for programs and tests."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from flowctl.client.values import payload, value_of
from flowctl.config.settings import load
from flowctl.errors import CallFailed
from flowctl.model.calls.calls import Call
from flowctl.model.local_run import SocketInputs
from flowctl.services.calls import calls
from flowctl.services.control import open_control
from flowctl.services.local import local, run_recipe
from flowctl.services.networks import embedded_recipes
from flowctl.services.networks.recipes import Recipe


@dataclass(frozen=True, slots=True)
class LocalRun:
    """The outcome of a local run."""

    results: Mapping[str, list[Any]]
    """Results that no plug forwards, by socket, in order of arrival."""
    calls: int
    failures: tuple[Call, ...]
    """The calls that failed after all retries."""
    waiting: int
    """Number of values left in joins."""

    def check(self) -> LocalRun:
        """Return this run if no call failed.

        Raises:
            CallFailed: a call failed. This is the first, with its traceback.
        """
        for call in self.failures:
            _refuse(call)
        return self


def _refuse(call: Call) -> None:
    try:
        calls.refuse_failed(call)
    except CallFailed as error:
        # The record of the call was deleted with the home directory of the run.
        error.remedy = "flowctl run --local --pdb opens the debugger where it fails"
        raise


def run_local(
    recipe: Recipe, inputs: Mapping[str, Iterable[object]], timeout: float = 0.0
) -> LocalRun:
    """Run a recipe with inputs by socket, in a temporary home directory."""
    given = [
        SocketInputs(socket=socket, payloads=tuple(payload(value) for value in values))
        for socket, values in inputs.items()
    ]
    recipe, given = embedded_recipes.whole(
        recipe, given, lambda: open_control(load(), name="Flow.run_local")
    )
    with (
        run_recipe.private_home() as settings,
        run_recipe.private_control(settings, "Flow.run_local") as control,
    ):
        results, _ = local.execute(control, recipe, given, timeout=timeout)
    return LocalRun(
        results={
            socket: [value_of(result) for result in found]
            for socket, found in results.results.items()
        },
        calls=results.count.calls,
        failures=results.failures,
        waiting=results.count.waiting,
    )
