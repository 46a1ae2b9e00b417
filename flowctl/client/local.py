"""Run a recipe in this process, without daemons, for programs and tests."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from os import PathLike
from typing import Any

from flowctl.base.config.settings import load
from flowctl.client.local_warnings import warn_once
from flowctl.client.values import payload, value_of
from flowctl.errors import CallFailed, InvalidInput, TimedOut
from flowctl.model.calls.calls import Call
from flowctl.model.local_run import Ending, LocalRunRequest, SocketInputs
from flowctl.model.networks.default_rules import with_default_rules
from flowctl.model.networks.flow import NetworkSpec
from flowctl.portable.tasks.app import App
from flowctl.services.control import Control, open_control
from flowctl.services.networks.recipe_reading import Recipe
lazy from agentd.local.shared_flow import SharedFlow
lazy from flowctl.services.calls import calls
lazy from flowctl.services.local import imported_code, local, private_instances
lazy from flowctl.services.networks import embedded_recipes, python_flows, recipe_reading

_Place = str | PathLike[str] | NetworkSpec | App | type
Recipes = _Place | Sequence[_Place]
"""What describes networks; in a list, later files refine the earlier entries."""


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
    partial: bool = False
    """Whether a gather or join continued without a value."""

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


def read(
    recipe: Recipes,
    control: Control | None = None,
    *,
    variables: Mapping[str, object] | None = None,
    warns: bool = True,
) -> list[Recipe]:
    """Return the recipes in a file or folder, that of a Python object, or those of a list of these.

    They are read for the cluster of `control`. For `warns`, see `recipes.plan`.
    """
    if isinstance(recipe, NetworkSpec) and not variables:
        return [recipe_reading.from_spec(with_default_rules(recipe))]

    texts = {name: _variable_text(name, value) for name, value in (variables or {}).items()}
    return python_flows.read(recipe, variables=texts, control=control, warns=warns)


def _variable_text(name: str, value: object) -> str:
    if not isinstance(value, str | int | float):
        raise InvalidInput(f'variable "{name}": expected a text or a number, got {value!r}')
    return str(value).lower() if isinstance(value, bool) else str(value)


def read_one(
    recipe: Recipes,
    control: Control | None = None,
    *,
    variables: Mapping[str, object] | None = None,
    warns: bool = True,
) -> Recipe:
    """Return the same as `read`, which must be one recipe."""
    all_recipes = read(recipe, control, variables=variables, warns=warns)
    if len(all_recipes) != 1:
        raise InvalidInput(
            f"{recipe} contains {len(all_recipes)} recipes", remedy="name one of them"
        )
    return all_recipes[0]


def _serve(control: Control, run_request: LocalRunRequest) -> Ending:
    with closing(SharedFlow(control.settings, run_request)) as flow:
        warn_once(flow.load(run_request.network))
        flow.run()

        ending = flow.queue.ending()
        if ending.is_late:
            raise TimedOut(f"the flow did not end within {run_request.seconds:g} s")
        return ending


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
        private_instances.private_home() as settings,
        private_instances.private_control(settings, "Flow.run_local") as control,
    ):
        results, _ = local.execute(
            control, imported_code.in_place(recipe), given, timeout=timeout, serve=_serve
        )
        values = {
            socket: [value_of(result, control) for result in stored]
            for socket, stored in results.results.items()
        }

    return LocalRun(
        results=values,
        calls=results.count.calls,
        failures=results.failures,
        waiting=results.count.waiting,
        partial=bool(results.count.omitted),
    )
