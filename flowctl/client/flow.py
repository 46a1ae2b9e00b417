"""A network as a Python object, whose attributes are its processors."""

import logging
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime, timedelta
from functools import partial
from types import TracebackType
from typing import Literal, Self

from msgspec import structs

from flowctl.base.config.cluster_use import note_use
from flowctl.base.config.settings import load
from flowctl.base.text.environments import in_environment
from flowctl.client.cut_warnings import warn_if_cut
from flowctl.client.handles import Handle, given_call
from flowctl.client.patterns import Pattern
from flowctl.client.session import ClientSession
from flowctl.client.sockets import Processor, Socket
from flowctl.client.values import Duration, delay_seconds, timeout_seconds
from flowctl.errors import InvalidInput
from flowctl.model.calls.call_queries import CallFilter, Cancelled
from flowctl.model.calls.calls import Call
from flowctl.model.cuts import Bounded, bounded
from flowctl.model.states import CallStatus
lazy from flowctl.base import distributions
lazy from flowctl.client import local
lazy from flowctl.client import rollouts as rollout_handles
lazy from flowctl.model.calls import run_queries
lazy from flowctl.model.calls import tags as run_tags
lazy from flowctl.model.calls.causes import Explanation
lazy from flowctl.model.calls.comparisons import Comparison
lazy from flowctl.model.calls.replay_plans import ReplayPlan
lazy from flowctl.model.calls.tags import FoundRun
lazy from flowctl.model.calls.waits import Wait
lazy from flowctl.model.listed_runs import ListedRun
lazy from flowctl.portable.tasks.runs import DeletedCalls
lazy from flowctl.recipe.syntax import times
lazy from flowctl.services.calls import calls, canvases
lazy from flowctl.services.cluster import processors
lazy from flowctl.services.local import comparisons
lazy from flowctl.services.maintenance import database
lazy from flowctl.services.networks import (
    applying,
    python_flows,
    recipe_reading,
    release_checks,
    sockets,
    unattended_releases,
    webhook_addresses,
)
lazy from flowctl.services.records import call_selectors
lazy from flowctl.services.repairs import failed_calls, failures
lazy from flowctl.services.repairs import plans as repair_plans
lazy from flowctl.services.repairs.replaying import ReplayMatching
lazy from flowctl.services.runs import found_runs, run_list, tagged_cancellations, tagged_deletions
lazy from flowctl.services.waits import waits


class Flow:
    """The sockets of a network, as functions.

    `with Flow("shop") as flow:` opens the connections; `flow.price.total` or `flow["price.total"]`
    is a socket. Without a name, the network of the settings is used, or all networks. The URLs of
    state and broker come from the settings (environment, configuration file) unless they are given.

    >>> flow = Flow("shop", state="sqlite:////tmp/shop/state.db")
    >>> flow.price.total, flow["price.total"]
    (Socket('price.total'), Socket('price.total'))
    >>> flow["apply.map"], flow.price["odd-name"]  # names that Python reserves or cannot write
    (Socket('apply.map'), Socket('price.odd-name'))
    >>> flow.price.total([1, 2, 3])
    Traceback (most recent call last):
        ...
    flowctl.errors.Refused: this flow is not open

    Raises:
        Misconfigured: the settings are invalid.
    """

    def __init__(self, network: str = "", *, state: str = "", broker: str = "") -> None:
        given = {"network": network, "state": state, "broker": broker}
        on_use = partial(note_use, is_configured=not state)
        self._session = ClientSession(load(overrides=given, given="Flow"), on_use=on_use)

    def __repr__(self) -> str:
        return f"Flow({self._session.settings.network!r})"

    def open(self) -> Self:
        """Open the connections without `with`; call `close` at the end.

        Raises:
            SchemaMismatch: the database is older than this program, or a migration excludes it.
        """
        self._session.open()
        return self

    def close(self) -> None:
        """Close the connections. Sent calls continue, and their handles work in another `Flow`."""
        self._session.close()

    def __enter__(self) -> Self:
        return self.open()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def __getattr__(self, name: str) -> Processor:
        if name.startswith("_"):
            raise AttributeError(name)
        return Processor(self._session, name)

    def __getitem__(self, name: str) -> Socket:
        return Socket(self._session, name)

    def __dir__(self) -> list[str]:
        control = self._session.control
        network = self._session.settings.network
        names = [processor.name for processor in processors.list_processors(control, network)]
        return sorted({*object.__dir__(self), *names})

    def function(self, module: str, task: str) -> Socket:
        """Return a socket by the code that it runs: `flow.function("shop", "total")`.

        Module (or `module:Class`) and function must match exactly. If several sockets run the
        function, the first by name is returned.

        Raises:
            NotFound: no socket runs the function.
        """
        control = self._session.control
        network = self._session.settings.network
        record = sockets.of_function(control, module, task, network)
        return Socket(self._session, record.address)

    def canvas(self, text: str) -> Pattern:
        """Return a canvas from its text: `flow.canvas("a.x | [b.y, c.z(limit=3)]")`.

        `|` is a pipeline and `[ ]` a parallel; `funnel([a.x, b.y], c.z)` and `segment(a.x, 100)`
        are what they are in Python.

        Raises:
            InvalidInput: the text is malformed; the message has the position.
        """
        return Pattern(canvases.read(text), self._session, text)

    def handle(self, call_id: str) -> Handle:
        """Return a handle for the call with this ID, which any process may have sent.

        The call is not looked up, because its record exists only once a worker has received it.

        Raises:
            InvalidInput: it is a beginning of an ID with fewer than 12 digits.
        """
        return Handle(self._session, given_call(self._session, call_id))

    def webhook_path(self, socket: str) -> str:
        """Return the path at which `flowctl serve` answers a webhook, such as `/hooks/f48d00fd...`.

        Raises:
            Denied: the account may not send in its network.
            InvalidInput: the socket is not a webhook.
        """
        control = self._session.control
        record = sockets.find(control, socket)
        paths = webhook_addresses.paths(control, record.network)
        if record.name not in paths:
            raise InvalidInput(
                f"{record.name} is not a webhook", remedy="set the option `webhook` of the task"
            )
        return paths[record.name]

    def replace_webhook_path(self, socket: str) -> str:
        """Give a webhook a new address and return its path.

        This is what `flowctl update socket --new-address` does.
        """
        control = self._session.control
        return webhook_addresses.replace_address(control, sockets.find(control, socket))

    def waits(self, processor: str = "") -> list[Wait]:
        """Return what waits in the database, by socket and reason, as `flowctl ls waits` does.

        >>> from tempfile import TemporaryDirectory
        >>> with TemporaryDirectory() as folder, Flow(state=f"sqlite:///{folder}/state.db") as flow:
        ...     flow.waits()
        []
        """
        return waits.list_waits(self._session.control, processor=processor)

    def find_runs(self, tags: call_selectors.Tags, *, limit: int = 20) -> list[FoundRun]:
        """Return the newest runs with all these tags, and where each is now, like `flowctl find`.

        Tags are as for `find_calls`; a value alone also matches an idempotency key.
        """
        if not (chosen := run_tags.selector(tags)) or limit < 1:
            raise InvalidInput("find_runs needs a tag or a value, and a positive limit")
        return warn_if_cut("find_runs", found_runs.find(self._session.control, chosen, limit))

    def list_runs(
        self,
        tags: call_selectors.Tags = None,
        *,
        status: str | Iterable[str] = (),
        waits: str | Iterable[str] = (),
        task: str = "",
        since: str | datetime = "",
        before: str | datetime = "",
        limit: int = 100,
    ) -> list[ListedRun]:
        """Return the newest runs with their status, progress and waits, like `flowctl ls runs`.

        `list_runs(waits="approval")` returns those that wait for a decision. `task`, `since` and
        `before` apply to the first call of a run. It logs a warning if runs may be missing.
        """
        if limit < 1:
            raise InvalidInput(f"invalid limit {limit}", remedy="give a positive number")
        control = self._session.control
        period = _period(since, before, control.clock.now(), socket=task)
        run_filter = run_queries.RunFilter(
            statuses=run_queries.parse_statuses([status] if isinstance(status, str) else status),
            waits=run_queries.parse_waits([waits] if isinstance(waits, str) else waits),
            calls=call_selectors.selecting(control, period, tags),
        )
        page = run_list.newest(control, run_filter, limit)
        of_tags = run_tags.cuts_of_tags(run.tags for run in page.runs)
        return warn_if_cut("list_runs", Bounded(page.runs, page.cuts + of_tags))

    def find_calls(
        self,
        tags: call_selectors.Tags = None,
        *,
        ran_by: str = "",
        failed: bool = False,
        limit: int = 100,
    ) -> list[Call]:
        """Return the newest recorded calls of the runs with all these tags, and of a version.

        `ran_by` is the version, such as `shop/price@7`.

        Tags are `{"order": 4711}`, `"order=4711"`, only `"4711"`, or a list of such texts.
        """
        if limit < 1:
            raise InvalidInput(f"invalid limit {limit}", remedy="give a positive number")
        control = self._session.control
        status = (CallStatus.FAILED,) if failed else ()
        base = CallFilter(network=control.settings.network, status=status, most=0)
        selected = call_selectors.selecting(control, base, tags, ran_by)
        newest = bounded(
            lambda count: calls.page(control, structs.replace(selected, limit=count))[0], limit
        )
        return warn_if_cut("find_calls", newest)

    def cancel_runs(
        self, tags: call_selectors.Tags, *, only_tagged: bool = False, force: bool = False
    ) -> list[Cancelled]:
        """Cancel the runs with these tags that have not ended, as `flowctl cancel --tag` does.

        Raises:
            Refused: a run also has other values of a tag, and neither `only_tagged` nor `force` is
                set; or other steps would end with the tagged calls.
        """
        control = self._session.control
        return tagged_cancellations.cancel(
            control, run_tags.selector(tags), only_tagged=only_tagged, force=force
        )

    def delete_calls(self, tags: call_selectors.Tags, *, force: bool = False) -> DeletedCalls:
        """Delete the records of the ended runs with these tags, as `App.delete_calls` does."""
        return tagged_deletions.delete(self._session.control, run_tags.selector(tags), force=force)

    def replay_calls(
        self, tags: call_selectors.Tags = None, *, ran_by: str = "", dry_run: bool = False
    ) -> ReplayPlan:
        """Repeat what a version ran, or the runs with these tags; return the plan.

        This is what `flowctl replay` does. Without `dry_run`, it logs the warnings of the plan.

        Raises:
            NotFound: no call matches.
        """
        control = self._session.control
        chosen = call_selectors.selecting(control, CallFilter(), tags, ran_by)
        planned = repair_plans.plan(control, ReplayMatching(chosen))
        effects = planned.replay_effects()
        if not dry_run:
            database.require_own_schema(control)
            _log_warnings(planned.warnings)
            repair_plans.carry_out(control, planned)
        return effects

    def explain_errors(
        self,
        processor: str = "",
        *,
        socket: str = "",
        type: str = "",  # noqa: A002
        since: str | datetime = "",
        before: str | datetime = "",
        tags: call_selectors.Tags = None,
        ran_by: str = "",
    ) -> list[Explanation]:
        """Return what failed calls have in common, by socket and exception.

        This is what `flowctl errors explain` does.

        A time is a `datetime`, or a text such as `1h` (ago).

        >>> from tempfile import TemporaryDirectory
        >>> with TemporaryDirectory() as folder, Flow(state=f"sqlite:///{folder}/state.db") as flow:
        ...     [error.summary for error in flow.explain_errors(type="KeyError", since="1h")]
        []
        """
        control = self._session.control
        period = _period(since, before, control.clock.now())
        call_filter = call_selectors.selecting(control, period, tags, ran_by)
        choice = failed_calls.Choice(
            processor=processor, socket=socket, type=type, filter=call_filter
        )
        explanations, left_out = failures.explain(control, choice)
        _log_warnings(filter(None, [left_out]))
        return explanations

    def apply(  # noqa: PLR0913 - the options of the command
        self,
        recipe: local.Recipes = "",
        *,
        variables: Mapping[str, object] | None = None,
        celery: str = "",
        django: str = "",
        wait: bool = False,
        timeout: Duration = 0.0,
        comment: str = "",
        canary: str | Literal[0] | None = None,
        decide_within: Duration = 0.0,
        allow_older: bool = False,
        force: bool = False,
    ) -> bool:
        """Apply recipes, and return whether anything changed.

        A recipe is a file, a folder of them, a `NetworkSpec`, an `App`, or a class with the
        decorators of `flowctl.authoring`. Instead, `celery` names a Celery application, or `django`
        the settings of a project with `django.tasks`, in the working directory. With `wait` it
        returns when all processors are ready. `flowctl versions` shows the `comment`. Warnings go
        to the logger `flowctl`.

        In a list such as `[app, "production.yaml"]`, files refine what is before them, as with
        `-f`; with `celery` or `django`, they refine that application. `variables` are as `--var`.

        With a `canary` such as `"10%"`, new code gets that share of the runs until its verdict, for
        which `wait` waits; `0` overrides the `canary` of the recipe. After `decide_within` (default
        15 minutes) it is undecided. `allow_older` accepts a git commit older than the live one.
        `force` removes tasks and plugs even if work waits for them.

        Raises:
            RecipeError: the recipe is invalid. Nothing was changed.
            InvalidInput: the recipe is for another network than this flow.
            Conflict: another user changed the network at the same time, or a later release
                replaced this one during the wait.
            Withdrawn: with `wait`, the canary was withdrawn.
            Undecided: with `wait`, the canary got no verdict in time.
            TimedOut: with `wait`, the processors were not ready in time.
            Refused: the code does not exist, or was withdrawn and no `canary` is given; with
                `wait`, a processor cannot start; the commit is that of a late pipeline; work waits
                for a removed task.
        """
        _require_cluster("Flow.apply")

        control = self._session.control.with_comment(comment)
        database.require_own_schema(control)
        locations = _with_application(recipe, celery, django)
        parsed_recipes = local.read(locations, control, variables=variables)
        self._refuse_other_networks(parsed_recipes)

        share = None if canary is None else str(canary)
        limit = timeout_seconds(decide_within)
        request = release_checks.Request(
            canary=share, within=limit, allow_older=allow_older, force=force
        )

        seconds = timeout_seconds(timeout)
        callbacks = _log_warnings, self._on_applied
        return unattended_releases.release(
            control, parsed_recipes, request, *callbacks, wait=wait, timeout=seconds
        )

    def find_rollout(self, name: str = "") -> rollout_handles.RolloutHandle:
        """Return the active or latest rollout of a canary, or one by its name.

        For example: `flow.find_rollout("shop@8")`.

        Raises:
            NotFound: there is none.
        """
        return rollout_handles.RolloutHandle(self._session, name)

    def plan_against(
        self,
        recipe: local.Recipes,
        period: str | float | timedelta = "24h",
        *,
        variables: Mapping[str, object] | None = None,
        sockets: Collection[str] = (),
        sample: int = 1000,
        timeout: Duration = 60.0,
    ) -> Comparison:
        """Run the changed functions of a recipe on recorded inputs, like `flowctl plan --against`.

        `sockets` run although they are not `pure`. `sample` and `timeout` apply to each socket.
        Nothing is applied, sent on or recorded; `passed` of the result is what the exit code of the
        command reports.

        Raises:
            RecipeError: the recipe is invalid.
            NotFound: it lacks one of `sockets`.
            Denied: the account may not read inputs and results.
        """
        _require_cluster("Flow.plan_against")
        control = self._session.control
        parsed = local.read_one(recipe, control, variables=variables)
        self._refuse_other_networks([parsed])
        request = comparisons.Request(
            since=control.clock.now() - timedelta(seconds=delay_seconds(period)),
            sockets=[sockets] if isinstance(sockets, str) else sockets,
            sample=sample,
            seconds=timeout_seconds(timeout) or comparisons.Request.seconds,
        )
        return comparisons.compare(control, [parsed], applying.plan(control, [parsed]), request)[0]

    def _on_applied(self, applied: applying.Applied) -> None:
        self._session.forget()
        _log_warnings(applied.notes)

    @staticmethod
    def run_local(
        recipe: local.Recipes,
        inputs: Mapping[str, Iterable[object]] = frozendict(),
        *,
        variables: Mapping[str, object] | None = None,
        timeout: Duration = 0.0,
    ) -> local.LocalRun:
        """Run a recipe in this process, without daemons, until no calls are left; return results.

        Functions run with the modules that this process can import, and so with its mocks. Only in
        the main thread does `timeout` interrupt a running call. `inputs` are values by socket.
        Without inputs, every source, data processor and schedule is called once, with None.

        >>> from pathlib import Path
        >>> from tempfile import TemporaryDirectory
        >>> recipe = '''
        ... version: 1
        ... network: chain
        ... processors:
        ...   text:
        ...     source:
        ...       code: |
        ...         def strip(line): return line.strip()
        ...         def title(line): return line.title()
        ...     sockets: {strip: strip, title: title}
        ... plugs: [text.strip -> text.title]
        ... '''
        >>> with TemporaryDirectory() as folder:
        ...     file = Path(folder, "chain.yaml")
        ...     _ = file.write_text(recipe)
        ...     run = Flow.run_local(file, {"text.strip": ["  the sea ", " a heron"]})
        >>> run.results, run.calls, run.failures
        ({'text.title': ['The Sea', 'A Heron']}, 4, ())

        Raises:
            RecipeError: the recipe is invalid.
            InvalidInput: there are several recipes, or an input cannot be converted to JSON.
            NotFound: the socket does not exist.
            Refused: the code of a processor cannot be loaded.
            TimedOut: the run did not end within `timeout` seconds.
        """
        _require_cluster("Flow.run_local")
        parsed = local.read_one(recipe, variables=variables, warns=False)
        return local.run_local(parsed, inputs, timeout_seconds(timeout))

    def _refuse_other_networks(self, parsed_recipes: list[recipe_reading.Recipe]) -> None:
        network = self._session.settings.network
        for recipe in parsed_recipes:
            name = in_environment(recipe.spec.name, self._session.settings.environment_name)
            if network and name != network:
                raise InvalidInput(
                    f"{recipe.source} is for network {recipe.spec.name}, this flow is {network}",
                    remedy="apply it with a Flow of that name, or of none",
                )


def _require_cluster(part: str) -> None:
    distributions.require_cluster(part)


def _period(
    since: str | datetime, before: str | datetime, now: datetime, socket: str = ""
) -> CallFilter:
    start, end = (
        times.moment(time, now) if isinstance(time, str) else time.astimezone()
        for time in (since, before)
    )
    return CallFilter(socket=socket, since=start, until=end)


def _with_application(recipe: local.Recipes, celery: str, django: str) -> local.Recipes:
    """Return a recipe, or the application with the list of files that refine it."""
    if celery or django:
        if isinstance(recipe, list | tuple):
            return [python_flows.source_argument("", celery=celery, django=django), *recipe]
        return [python_flows.source_argument(str(recipe), celery=celery, django=django)]
    if not recipe:
        raise InvalidInput("no recipe given", remedy="give a recipe, `celery` or `django`")
    return recipe


def _log_warnings(sentences: Iterable[str]) -> None:
    for sentence in sentences:
        logging.getLogger("flowctl").warning("%s", sentence)
