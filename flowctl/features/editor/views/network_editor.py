"""Edit a network in its graph: the keys change a draft, which is applied as one change.

`screen.drafts` keeps a `Draft`, the edits that are not applied yet, for each network. The other
editors of this folder make their changes through `attempt` and `edit`; `offer` then shows the plan
and applies it after a confirmation.

Applying a draft does not change the recipe file that the network was applied from, so the user is
warned.
"""

import re
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import FlowError, InvalidInput, NotFound, RecipeError, Refused
from flowctl.features.editor.views import draft_saving
from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views import drafted_graph
from flowctl.features.graph.views.graph import Graph
from flowctl.model.networks.flow import NetworkSpec
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.calls.trials import failures
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.editing.draft_edits import names_of, with_new_name
from flowctl.recipe.syntax.scalars import NAME
from flowctl.services.control import Control
from flowctl.services.networks import network_edits
from flowctl.services.networks.network_edits import Edit
from flowctl.services.networks.plans import Plan
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.core.background_reads import Link
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.plan_lines import changes_lines, plan_lines
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.panels import TextSheet
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.services.editing import drafts
lazy from flowctl.services.networks import networks, recipe_files, recipes

_COMMAND = "flowctl apply -"
"""The command that does the same with the recipe of a draft."""


class NetworkEditor:
    """Edits the draft of the network in the graph."""

    def __init__(self, screen: PartScreen, action_runner: ActionRunner) -> None:
        self._screen = screen
        self._action_runner = action_runner
        self._read: Draft | None = None
        """An empty draft of the network that was read last for an edit outside of its graph."""
        self._read_manager = ""
        """The recipe file of that network."""

    @property
    def view(self) -> Graph:
        """The graph, the only view with these actions."""
        view = self._screen.view
        assert isinstance(view, Graph)
        return view

    @property
    def is_in_graph(self) -> bool:
        """Whether the graph is shown."""
        return isinstance(self._screen.view, Graph)

    @property
    def network(self) -> str:
        """The name of the network in the graph; empty if there is none yet."""
        snapshot = self.view.snapshot
        return snapshot.spec.name if snapshot else self.view.network

    def draft_of(self, network: str) -> Draft:
        """Return the draft of a network, or a new one."""
        snapshot = self.view.snapshot if self.is_in_graph else None
        if (draft := self._screen.drafts.of(network)) is not None:
            return draft
        if snapshot is not None and snapshot.spec.name == network:
            return drafted.begin(snapshot.spec, snapshot.revision)
        if self._read is not None and self._read.network == network:
            return self._read
        return drafted.begin(NetworkSpec(name=network))

    def read_network(
        self, find: Callable[[Control], tuple[str, str]], then: Callable[[str, str], None]
    ) -> None:
        """Read a network for an edit outside of its graph.

        `find` returns its name and a name for `then`.
        """
        screen = self._screen
        view = self._screen.view

        def go_on(spec: NetworkSpec, revision: int, manager: str, name: str) -> None:
            if screen.view is view:
                self._read = drafted.begin(spec, revision)
                self._read_manager = manager
                drafts.follow(screen.drafts, spec, revision)
                self.attempt(lambda: then(spec.name, name))

        def read(control: Control) -> None:
            network, name = find(control)
            try:
                spec, revision = recipes.present(control, network)
                manager = recipe_files.source_file(networks.topology(control, network).network)
            except NotFound:
                spec = NetworkSpec(name=network)
                revision = 0
                manager = ""
            screen.call_later(go_on, spec, revision, manager, name)

        screen.threads.submit(read, lambda error: screen.report(_reason(error), Tone.WARN))

    def attempt(self, act: Callable[[], object]) -> None:
        """Run an edit, unless changes are disabled; report its errors."""
        screen = self._screen
        try:
            if screen.cockpit.readonly:
                raise Refused("read-only mode: changes are disabled")
            if screen.stage:
                raise Refused("concurrency is staged", remedy="apply it, or discard it with Esc")
            act()
        except FlowError as error:
            screen.show_message(_reason(error), Tone.WARN)

    def edit(
        self,
        network: str,
        edit_summary: str,
        change: Edit,
        item: Item | None = None,
        begun: Draft | None = None,
    ) -> None:
        """Edit the draft of a network, or the one that was `begun`, and move the cursor to an item.

        Raises:
            RecipeError: the resulting network is invalid.
        """
        draft = drafts.edit(begun or self.draft_of(network), edit_summary, change)
        if not self.is_in_graph:
            self._screen.drafts.keep(draft)
        elif self.network in ("", network):
            self._keep(draft, item)
        else:
            self._screen.drafts.keep(draft)
            location = ViewLocation("graph", Target("network", network), item.name if item else "")
            self._screen.navigation.go(location)

    def _file_warning(self) -> str:
        """Return the warning that a recipe file manages the network, and is not changed yet."""
        key = self._screen.cockpit.key_label("draft.save")
        return (
            f"{self.network} is managed by {Path(self._manager()).name}: "
            f"{key} saves the draft there"
        )

    def _keep(self, draft: Draft, item: Item | None = None) -> None:
        is_new = self._screen.drafts.of(draft.network) is None
        try:
            self._screen.drafts.keep(draft)
        finally:
            self.view.draft_changed(item)
        if is_new and self._manager():
            self._screen.show_message(self._file_warning(), Tone.WARN)

    # Actions

    def do_draft(self) -> None:
        """Begin a draft, or list the changes of the present one."""
        draft = self.view.draft
        if draft is not None:
            self._list_changes(draft)
        elif self.network:
            self.attempt(lambda: self._keep(self.draft_of(self.network)))
        else:
            self._screen.show_message("there is no network yet: add a processor", Tone.WARN)

    def _list_changes(self, draft: Draft) -> None:
        """Show the changes of a draft at once, and then what they affect in the network."""
        screen = self._screen
        rows = changes_lines(draft.changes)
        sheet = TextSheet(f"Draft of {draft.network}", rows)
        screen.open_panel(sheet)

        def show(lines: Sequence[Line]) -> None:
            rows[:] = lines
            if sheet.open:
                sheet.draw()

        def count(control: Control) -> None:
            planned = recipes.with_affected(control, drafts.plan(control, draft))
            screen.call_later(show, plan_lines(planned))

        def on_error(error: FlowError) -> None:
            screen.call_later(show, [line((_reason(error), Tone.BAD)), *rows])

        screen.threads.submit(count, on_error)

    def do_step_back(self) -> None:
        """Undo the last edit of the draft."""

        def act() -> None:
            draft = self.draft_of(self.network)
            if not draft.steps:
                raise Refused("the draft has no edits")
            self._keep(drafted.undo_edit(draft), drafted_graph.restored_item(draft.steps[-1]))
            self._screen.show_message(f"undone in the draft: {draft.steps[-1].summary}")

        self.attempt(act)

    def do_rename(self) -> None:
        """Ask for the new name of a processor, or of a socket that the draft adds."""
        self.attempt(self._prompt_new_name)

    def _prompt_new_name(self) -> None:
        target = self.view.target()
        draft = self.draft_of(self.network)
        assert target is not None, "the action needs one"
        added = {change.name for change in draft.changes.changes if change.action == "add"}
        if target.kind == "socket" and target.name not in added:
            raise Refused(
                f"socket {target.name} exists in the network, with its messages and records",
                remedy="add a socket with the new name, and delete this one when it is empty",
            )
        before, dot, short_name = target.name.rpartition(".")

        def on_answer(text: str) -> None:
            self.attempt(lambda: self._rename(target.name, f"{before}{dot}", text.strip()))

        self._screen.open_prompt(
            Question(sign=f"rename {target.name} to: ", done=on_answer, start=short_name)
        )

    def _rename(self, old: str, before: str, new: str) -> None:
        check_name(new)
        if any(f"{before}{new}" == name for name in names_of(self.draft_of(self.network).spec)):
            raise InvalidInput(f"{before}{new} exists", remedy="choose another name")
        description = f"rename {old} to {before}{new}"
        item = Item(f"{before}{new}")
        draft = self.draft_of(self.network)
        if any(spec.name == old for spec in draft.start.processors):
            self._keep(drafted.rename_processor(draft, old, new, description), item)
        else:
            self.edit(self.network, description, lambda spec: with_new_name(spec, old, new), item)

    def do_scale_drafted(self, step: int) -> None:
        """Raise or lower the concurrency of the selected processor in the draft."""
        target = self.view.target()
        assert target is not None, "the action needs one"
        name = target.name

        def change(spec: NetworkSpec) -> NetworkSpec:
            changed = [
                replace(processor, concurrency=max(0, processor.concurrency + step))
                if processor.name == name
                else processor
                for processor in spec.processors
            ]
            return replace(spec, processors=tuple(changed))

        self.attempt(lambda: self.edit(self.network, f"scale {name} by {step:+}", change))

    def do_delete_drafted(self) -> None:
        """Delete the marked processors or the selected object in the draft."""
        marked = [Target("processor", name) for name in sorted(self.view.marked)]
        targets = [target for target in marked or self.view.targets() if target.kind in DELETIONS]
        if not targets:
            self._screen.show_message("nothing is selected", Tone.WARN)
            return

        def change(spec: NetworkSpec) -> NetworkSpec:
            for target in targets:
                spec = DELETIONS[target.kind](target.name)(spec)
            return spec

        def delete() -> None:
            names = first_of([target.name for target in targets])
            self.edit(self.network, f"delete {names}", change)
            self.view.marked = frozenset()

        self.attempt(delete)

    def do_save_draft(self) -> None:
        """Save the draft in a recipe file, or as a diff of one."""
        draft = self.draft_of(self.network)
        draft_saving.prompt_for_file(self._screen, draft, self._manager(), self.attempt)

    def _manager(self) -> str:
        """Return the recipe file that the network was applied from; empty if there is none."""
        snapshot = self.view.snapshot
        return recipe_files.source_file(snapshot.stored.network) if snapshot else ""

    # Apply

    def do_apply_draft(self) -> None:
        """Show what the draft changes, and apply it as one change after a confirmation."""
        self.attempt(lambda: self.offer(self.network))

    def offer(self, network: str, more: Sequence[Line] = ()) -> None:
        """Plan the draft of a network, and ask whether to apply it.

        `more` is shown below the plan.
        """
        screen = self._screen
        draft = self.draft_of(network)
        store = self._screen.drafts
        if draft.is_empty:
            raise Refused("the draft has no changes")
        if screen.view.link() is Link.LOST:
            raise Refused("disconnected: the draft is kept, apply it when the connection is back")

        def plan(control: Control) -> None:
            planned = recipes.with_affected(control, drafts.plan(control, draft))
            screen.call_later(decide, planned)

        def decide(planned: Plan) -> None:
            present = store.of(draft.network)
            # Another cluster has another store. Changes of other users leave the steps as they are.
            if screen.drafts is store and present is not None and present.steps == draft.steps:
                self._decide(present, planned, more)
            else:
                message = "not applied: the draft was changed or discarded in the meantime"
                screen.show_message(message, Tone.WARN)

        def on_error(error: FlowError) -> None:
            screen.report(f"not applied: {_reason(error)}", Tone.BAD, _COMMAND)
            screen.call_later(self._explain, error)

        screen.threads.submit(plan, on_error)

    def _explain(self, error: FlowError) -> None:
        """Show why a draft was not applied, which is often too long for the bottom bar."""
        rows = [str(problem) for problem in getattr(error, "problems", ())]
        lines = [line((row, Tone.BAD)) for row in rows or [error.message]]
        remedy_lines = [line(""), line(error.remedy)] if error.remedy else []
        self._screen.open_panel(
            TextSheet("The draft was not applied", [*lines, *remedy_lines], "Esc close")
        )

    def _decide(self, draft: Draft, planned: Plan, more: Sequence[Line]) -> None:
        screen = self._screen
        guard = self._screen.cockpit.guard

        def act(control: Control) -> str:
            summary = drafts.apply(control.with_comment(drafts.comment(draft)), planned)
            screen.call_later(self._forget, draft)
            return summary

        def apply() -> None:
            self._action_runner.carry_out(act, _COMMAND)

        notes = []
        trial = screen.trials.get(draft.network)
        if trial and failures(trial.calls):
            notes.append(line(("the last trial of this draft failed", Tone.BAD)))
        if self.is_in_graph and self._manager():
            notes.append(line((self._file_warning(), Tone.WARN)))
        elif not self.is_in_graph and self._read_manager:
            warning = f"managed by {Path(self._read_manager).name}: change it there, too"
            notes.append(line((warning, Tone.WARN)))
        kept = line(("If you do not apply it, it stays in the graph as a draft.", Tone.DIM))
        screen.confirm(
            [*notes, *plan_lines(planned), *more, kept], apply, guard, "Apply this draft?"
        )

    def _forget(self, applied: Draft) -> None:
        """Discard an applied draft with its trial run, unless it was edited in the meantime."""
        present = self._screen.drafts.of(applied.network)
        # The graph discards it first if it reads the changed network before this
        if present is not None and present is not applied:
            return
        self._screen.drafts.discard(applied.network)
        if self.is_in_graph and self.network == applied.network:
            self.view.end_trial()
        self._screen.trials.pop(applied.network, None)


DELETIONS: dict[str, Callable[[str], Edit]] = {
    "processor": network_edits.without_processor,
    "socket": network_edits.without_socket,
    "plug": network_edits.without_plug,
}
"""How to delete the objects that others refer to."""


def _reason(error: FlowError) -> str:
    """Return an error with its remedy, or with all problems of a network."""
    if isinstance(error, RecipeError):
        return "; ".join(map(str, error.problems))
    return sentence(error)


def check_name(name: str) -> None:
    """Raise `InvalidInput` if a name is not valid for networks, processors and sockets."""
    if not re.fullmatch(NAME, name):
        raise InvalidInput(
            f'invalid name "{name}"', remedy="a letter, then letters, digits, - and _"
        )
