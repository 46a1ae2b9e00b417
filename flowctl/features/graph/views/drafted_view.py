"""The graph of a network with the draft of its user, and what a trial run of it did.

A `Trial` runs the `Draft` on this machine with a test message. Both are shown as `notes`, which
replace the numbers on boxes and lines. `features/editor` edits and runs the draft, and calls
`draft_changed` and `trial_changed`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError
from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views import drafted_graph, trial_notes
from flowctl.features.graph.views.graph_zoom import GraphRequest
from flowctl.features.graph.views.graphview import GraphSnapshot, GraphView, sketch_graph
from flowctl.features.monitoring.rules.live import Overlay
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.local_run import Trial
from flowctl.model.networks.flow import NetworkSpec, Topology
from flowctl.output.render.basics.lines import Span, line
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.load.arguments import unfed_arguments
from flowctl.tui.core.bars import hints_within
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.services.editing import drafts
lazy from flowctl.services.networks import recipe_reading

_STAGED = {
    "draft.apply": "apply",
    "graph.try": "try",
    "draft.add": "add",
    "draft.connect": "connect",
    "draft.settings": "form",
    "draft.back": "undo",
    "back": "discard",
    "help": "all keys",
}
"""The actions that the bottom bar names beside a draft, with a word each."""
_TRIED = {"graph.try": "again", "back": "end the trial", "draft.apply": "apply", "help": "all keys"}
"""Those beside a trial run."""
_CARDS = frozenset({"processor", "socket"})
_SHOWN = 12
"""Maximum number of edits that the confirmation before a loss lists."""


@dataclass(frozen=True)
class NetworkSnapshot(GraphSnapshot):
    """A network at one moment, drawn with its draft."""

    stored: Topology
    """The network without the draft."""
    spec: NetworkSpec
    """The network as a draft can be based on it, at this revision; 0 if it does not exist."""
    revision: int
    draft: Draft | None


class DraftedView(GraphView):
    """A picture of a network in which its user edits and tries a draft."""

    _summary = Span("")
    _noted: Draft | None = None
    """The draft that `_notes` and `_summary` describe, so that new numbers do not renew them."""
    _notes: Mapping[Item, Span] = {}
    marked: frozenset[str] = frozenset()
    """The marked processors."""

    @property
    def snapshot(self) -> NetworkSnapshot | None:
        """What was read last."""
        return self.seen if isinstance(self.seen, NetworkSnapshot) else None

    @property
    def draft(self) -> Draft | None:
        """The draft of the network."""
        return self.snapshot.draft if self.snapshot else None

    @property
    def trial(self) -> Trial | None:
        """The trial run of the network."""
        return self.main_screen.trials.get(self.seen.topology.network.name) if self.seen else None

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the network with its draft, which may be newer than what was read."""
        snapshot: NetworkSnapshot = value
        before = self.main_screen.drafts.of(snapshot.spec.name)
        draft = drafts.follow(self.main_screen.drafts, snapshot.spec, snapshot.revision)
        if changes := drafts.describe_merge(before, draft):
            self.main_screen.show_message(f"merged from the network: {changes}", Tone.NOTE)
        if draft is not snapshot.draft:
            shown = drafted_graph.combine(snapshot.stored, draft)
            drawn = sketch_graph(
                shown, self.graph_request(), self.graph_widget.sketch or snapshot.sketch
            )
            snapshot = replace(snapshot, topology=shown, sketch=drawn, draft=draft)
        super().show(snapshot, stale=stale)

    def draft_changed(self, item: Item | None = None) -> None:
        """Draw the draft again, with the cursor on an item.

        A trial run of the former draft is outdated.
        """
        self.end_trial()
        self._pending_item = item
        self.marked = frozenset()
        if self.reading.at is not None:
            self.display_reading()
        if self._pending_item is not None and self.radius:  # the item is outside of the drawn part
            self.radius = 0
            self.center_card = ""
            self.redraw()
            self.go_to(self._pending_item)
        if self.draft:  # the picture shows it already
            self.read_later()
        else:
            self.read_again()

    def graph_request(self) -> GraphRequest:
        """Return what is to be drawn: larger cards during a trial run."""
        return replace(super().graph_request(), noted=self.trial is not None)

    def search(self, text: str) -> None:
        """Go to a match; a trial run stays highlighted."""
        super().search(text)
        if self.trial:
            self.staged_changed()

    def do_mark_card(self) -> None:
        """Mark the processor of the selected card, or unmark it."""
        if target := self.target():
            self.marked ^= {target.processor}
            self.staged_changed()

    def selected_processors(self) -> list[str]:
        """Return the marked processors, or else the one of the selected card."""
        target = self.target()
        here = [target.processor] if target and target.kind in _CARDS else []
        return sorted(self.marked) or here

    def do_undo(self) -> None:
        """Undo the last edit of the draft, or else the last change of the user."""
        if self.draft:
            self.main_screen.run(self.main_screen.cockpit.registry["draft.back"])
        else:
            super().do_undo()

    @property
    def active_scopes(self) -> frozenset[str]:
        """With a draft, keys edit it; they do not change the objects of the network."""
        return self.scopes - {"object"} | {"draft"} if self.draft else self.scopes

    def staged_spans(self) -> list[Span]:
        """Return the summary of the draft, and its keys."""
        chips = [trial_notes.summary(self.trial)] if self.trial else []
        if self.draft:
            chips.append(self._summary)
        if not chips:
            return []
        labels = _TRIED if self.trial else _STAGED
        if self.trial and self.trial.ending is None:
            labels = {"graph.try": "cancel"}
        cockpit = self.main_screen.cockpit
        key_hints = [(cockpit.key_label(name), labels[name]) for name in labels]
        keys = key_hints if self.draft else [key for key in key_hints if key[1] != "apply"]
        left = self.size.width - sum(size(chip.text) for chip in chips) - 3
        return [*chips, Span("  "), *hints_within(keys, left)]

    def clear(self) -> bool:
        """End the search, show all again, remove the notes of a trial, or discard the draft."""
        if super().clear():
            return True
        if self.trial:
            self.end_trial()
            return True
        if self.marked:
            self.marked = frozenset()
            self.staged_changed()
            return True
        if self.draft is None:
            return False
        self._discard(self.draft)
        return True

    def end_trial(self) -> None:
        """Show the network itself again; a trial that still runs is cancelled."""
        if self.seen is None or self.trial is None:
            return
        if self.trial.ending is None:
            # While a trial runs, this action cancels it.
            self.main_screen.run(self.main_screen.cockpit.registry["graph.try"])
        del self.main_screen.trials[self.seen.topology.network.name]
        self._searched = ""  # the trial has replaced its matches
        self.trial_changed()

    def trial_changed(self) -> None:
        """Show the trial run, with room for it on the cards."""
        if self.seen and self.seen.sketch.request != self.graph_request():
            self.redraw()
        self.staged_changed()

    def _discard(self, draft: Draft) -> None:
        """Discard the draft; one with several edits or typed code only after a confirmation."""
        screen = self.main_screen

        def restore() -> None:
            try:
                screen.drafts.keep(draft)
            except FlowError as error:
                screen.show_message(sentence(error), Tone.WARN)
            if self.is_attached:
                self.draft_changed()
            else:
                screen.navigation.go(ViewLocation(self.view_name, Target("network", draft.network)))

        def discard() -> None:
            screen.drafts.discard(draft.network)
            if screen.drafts.of(draft.network):
                message = "not discarded: another cockpit changed the draft, which is shown now"
                screen.show_message(message, Tone.WARN)
                self.draft_changed()
                return
            key = screen.cockpit.key_label("undo")
            restore_hint = f"; {key} restores it" if draft.steps else ""
            screen.show_message(f"draft discarded: nothing was changed{restore_hint}")
            if draft.steps:
                screen.action_runner.undo_with(restore)
            self.draft_changed()

        if len(draft.steps) > 1 or draft.has_new_code:
            lost = [line(f"  {step.summary}") for step in draft.steps[-_SHOWN:]]
            screen.confirm(lost, discard, title=f"Discard {plural(len(draft.steps), 'edit')}?")
        else:
            discard()

    def staged_changed(self) -> None:
        """Mark the processors with staged changes, and what the draft changes."""
        if self.draft and self.draft is not self._noted:
            self._noted = self.draft
            self._notes = drafted_graph.marks(self.draft) | _warnings(self.draft)
            self._summary = drafted_graph.summary(self.draft)
        notes = dict(self._notes) if self.draft else {}
        if self.main_screen.stage:
            for processor in self.processors():
                staged = self.main_screen.stage.of(processor.address)
                if staged is not None:
                    notes[Item(processor.name)] = Span(
                        f"scale {staged.has} → {staged.desired}", Tone.CHIP
                    )
        self._mark_chosen(notes)
        self._mark_trial(notes)
        self.graph_widget.draw()

    def _mark_chosen(self, notes: dict[Item, Span]) -> None:
        """Show which cards are marked, beside what the draft does to them."""
        drawn = self.graph_widget.sketch
        if not drawn or not self.marked:
            return
        for name in drawn.drawing.layout.boxes:
            if processor_of(SocketName(name)) in self.marked:
                note = notes.get(Item(name))
                notes[Item(name)] = Span(f"* {note.text if note else 'marked'}", Tone.CHIP)

    def _mark_trial(self, notes: Mapping[Item, Span]) -> None:
        """Show what the trial run did instead of other notes; dim all that it did not reach."""
        widget = self.graph_widget
        trial = self.trial
        widget.notes = trial_notes.marks(trial) if trial else notes
        printed = trial_notes.prints(trial) if trial else {}
        widget.prints = {item: [text] for item, text in printed.items()}
        if self.seen:  # numbers of the network would look like part of the trial
            widget.overlay = Overlay() if trial else self.seen.reading.overlay
        if trial or widget.dims_others:
            widget.highlighted = frozenset(widget.notes) if trial else frozenset()
        widget.dims_others = trial is not None


def _warnings(draft: Draft) -> dict[Item, Span]:
    """Return a mark for each card of a draft with arguments that no plug fills."""
    return {
        Item(name): Span(f"! needs {', '.join(missing)}", Tone.WARN)
        for socket, missing in unfed_arguments(draft.spec, recipe_reading.source_text).items()
        for name in (socket, processor_of(SocketName(socket)))
    }
