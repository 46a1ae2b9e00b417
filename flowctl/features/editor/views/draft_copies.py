"""Copy processors within a `Draft` of unapplied edits, or into the draft of another network."""

from collections.abc import Sequence
from functools import partial

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import FlowError, InvalidInput, NotFound, Refused
from flowctl.features.editor.views.network_editor import NetworkEditor, check_name
from flowctl.features.graph.drawing.cursor import Item
from flowctl.model.addresses import socket_name, split_name
from flowctl.model.networks.flow import NetworkSpec
from flowctl.output.render.basics.tones import Tone
from flowctl.recipe.changes.copies import free_names, with_copies
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.services.control import Control
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.services.networks import recipes


def selection(editor: NetworkEditor) -> tuple[NetworkSpec, list[str]]:
    """Return the network with its draft, and the marked processors or else the selected one.

    Raises:
        Refused: there is none, or the draft deletes it.
    """
    source = editor.draft_of(editor.network).spec
    chosen = editor.view.selected_processors()
    if not chosen:
        raise Refused("no processor is selected")
    present = {processor.name for processor in source.processors}
    if gone := [name for name in chosen if name not in present]:
        raise Refused(f"the draft deletes {gone[0]}")
    return source, chosen


class DraftCopies:
    """Copies processors, with the plugs between them."""

    def __init__(self, screen: PartScreen, network_editor: NetworkEditor) -> None:
        self._screen = screen
        self._network_editor = network_editor

    def do_copy_drafted(self) -> None:
        """Ask for the name of the copy, or for several processors for the network."""
        self._network_editor.attempt(self._prompt)

    def _prompt(self) -> None:
        editor = self._network_editor
        source, chosen = selection(editor)
        present = [processor.name for processor in source.processors]
        if len(chosen) == 1:
            sign = f"copy {chosen[0]} to: "
            start = free_names(chosen, present)[chosen[0]]
            hint = "NAME, or NETWORK/NAME for another network"
        else:
            sign = f"copy {plural(len(chosen), 'processor')} to network: "
            start = source.name
            hint = "the name of a network"

        def on_answer(text: str) -> None:
            editor.attempt(partial(self._choose, source, chosen, text.strip()))

        self._screen.open_prompt(Question(sign=sign, done=on_answer, start=start, hint=hint))

    def _choose(self, source: NetworkSpec, chosen: Sequence[str], text: str) -> None:
        """Copy to a place such as `price-2` or `billing/price`; several go to a network."""
        if not text:
            raise Refused("nothing was copied")
        network, name = split_name(text) if len(chosen) == 1 else (text, "")
        network = network or source.name
        for entered in filter(None, (network, name)):
            check_name(entered)
        copy = partial(self._copy, source, chosen, name)
        if network == source.name:
            copy(self._network_editor.draft_of(network))
        elif (draft := self._screen.drafts.of(network)) is not None:
            copy(draft)
        else:
            self._begin(network, copy)

    def _begin(self, network: str, copy: partial[None]) -> None:
        """Begin a draft of another network, which may be a new one, and copy into it."""
        screen = self._screen
        view = self._screen.view

        def use(draft: Draft) -> None:
            if screen.view is view:  # the user has not left the graph
                self._network_editor.attempt(partial(copy, draft))

        def read(control: Control) -> None:
            try:
                present = recipes.present(control, network)
            except NotFound:
                present = NetworkSpec(name=network), 0
            screen.call_later(use, drafted.begin(*present))

        def on_error(error: FlowError) -> None:
            screen.report(f"not copied: {sentence(error)}", Tone.WARN)

        screen.threads.submit(read, on_error)

    def _copy(self, source: NetworkSpec, chosen: Sequence[str], name: str, draft: Draft) -> None:
        taken = {processor.name for processor in draft.spec.processors}
        names = {chosen[0]: name} if name else free_names(chosen, taken)
        if clash := sorted(taken.intersection(names.values())):
            raise InvalidInput(f"processor {clash[0]} exists", remedy="choose another name")

        first = Item(names[chosen[0]])
        self._network_editor.edit(
            draft.network,
            f"copy {first_of(chosen)}",
            lambda spec: with_copies(spec, source, names),
            first,
            draft,
        )

        scheduled = [
            socket_name(names[spec.name], socket.name)
            for spec in source.processors
            for socket in spec.sockets
            if spec.name in names and socket.schedule and not socket.schedule.paused
        ]
        if scheduled:
            self._screen.show_message(
                f"the copy is called by a schedule, too: {first_of(scheduled)}", Tone.WARN
            )
