"""The list of what can be added to a draft: a processor, an entry of the library, or another network."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain, count

from flowctl.errors import FlowError
from flowctl.graph.cursor import Item
from flowctl.model.networks.library import LibraryEntry
from flowctl.model.networks.nodes import ProcessorType
from flowctl.recipe.editing.form import Setting, path_of
from flowctl.render.basics.lines import line
from flowctl.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.services.editing import library
from flowctl.services.networks import networks
from flowctl.text.formatting import one_line
from flowctl.tui.commands.helping import Option
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.editor.network_editor import NetworkEditor, check_name
from flowctl.tui.editor.processor_editor import ProcessorEditor
from flowctl.tui.editor.settings_editor import SettingsEditor
from flowctl.tui.widgets.panels import Chooser
from flowctl.tui.widgets.prompt import Question

_WITHOUT_CODE = {
    ProcessorType.GATE: "forward values until it is closed",
    ProcessorType.SCHEMA: "forward values that match a JSON Schema",
    ProcessorType.DATA: "send an object",
    ProcessorType.PIPELINE: "call sockets in sequence",
    ProcessorType.PARALLEL: "call sockets in parallel",
    ProcessorType.FUNNEL: "call sockets, then one with all their results",
    ProcessorType.SEGMENT: "call a socket with the chunks of a list",
}
"""The types that need no code, and what they do."""
_ROUTER = "send values by conditions, which are functions"


class Additions(Chooser):
    """The list; the typed text is the name of a new processor, or searches the library."""

    sign = "add processor: "
    foot = "type a name, or words to search   Enter add   Esc close"


class AddMenu:
    """Adds to the draft in the graph what its user chooses from a list."""

    def __init__(
        self, screen: PartScreen, network_editor: NetworkEditor,
        processor_editor: ProcessorEditor, settings_editor: SettingsEditor,
    ) -> None:  # fmt: skip
        self._screen, self._network_editor = screen, network_editor
        self._processor_editor, self._settings_editor = processor_editor, settings_editor
        self._entries: list[LibraryEntry] = []
        self._networks: list[str] = []
        """The other networks."""

    def do_add_processor(self) -> None:
        """Open the list."""
        self._network_editor.attempt(self._open)

    def _open(self) -> None:
        network = self._network_editor.network
        panel = Additions(f"Add to {network}" if network else "Add to a new network", self._options)
        self._screen.open_panel(panel)

        def show(entries: list[LibraryEntry], others: list[str]) -> None:
            self._entries, self._networks = entries, others
            if panel.open:
                panel.draw()

        def read(control: Control) -> None:
            others = [
                other.name for other in networks.list_networks(control) if other.name != network
            ]
            self._screen.call_later(show, library.list_entries(control), others)

        def on_error(error: FlowError) -> None:
            message = f"cannot list the library and the networks: {sentence(error)}"
            self._screen.report(message, Tone.WARN)

        self._screen.threads.submit(read, on_error)

    def _options(self, text: str) -> list[Option]:
        """Return a new processor first, then what matches the text, then the types without code."""
        name = text.strip()
        known = self._library_options(name.lower().split())
        if not name:
            hint = "type the name of a new processor"
            hint += "" if self._network_editor.network else " as NETWORK/NAME"
            return [(line((hint, Tone.DIM)), self.do_add_processor), *known]
        if " " in name:  # words to search, which are no name
            return known
        prompt_code = partial(self._processor_editor.prompt_code, name)
        code = self._option(name, "", "new processor; enter its code next", prompt_code)
        prompt_conditions = partial(self._processor_editor.prompt_code, name, ProcessorType.ROUTER)
        router = self._option(name, "router", _ROUTER, prompt_conditions)
        others = [
            self._option(name, str(type_), does, partial(self._begin, name, type_))
            for type_, does in _WITHOUT_CODE.items()
        ]
        return [code, *known, router, *others]

    def _library_options(self, words: Sequence[str]) -> list[Option]:
        """Return the entries of the library and the other networks that contain all of these words."""
        entries = [
            self._option(entry.name, "library", entry.description, partial(self._choose_network, entry))
            for entry in self._entries
        ]  # fmt: skip
        others = [
            self._option(other, "network", "use it as a processor", partial(self._embed, other))
            for other in (self._networks if self._network_editor.network else ())
        ]
        return [
            option
            for option in (*entries, *others)
            if all(word in option[0].text.lower() for word in words)
        ]

    def _option(self, name: str, kind: str, words: str, act: Callable[[], None]) -> Option:
        shown = line(
            (f"{name:<16}  ", Tone.NAME), (f"{kind}: " if kind else "", Tone.DIM), one_line(words, 200)
        )  # fmt: skip
        return shown, partial(self._network_editor.attempt, act)

    def _begin(self, text: str, type_: ProcessorType) -> None:
        """Add a processor without code, and open its settings."""
        network, name = self._processor_editor.new_place(text)
        path = path_of("processor", name)
        self._settings_editor.show(network, path, Setting(path, {"type": str(type_)}))

    def _embed(self, other: str) -> None:
        """Put a processor into the draft that stands for another network, and open its settings."""
        network = self._network_editor.network
        used = {item.name for item in self._network_editor.draft_of(network).spec.processors}
        numbered = (f"{other}-{number}" for number in count(2))
        name = next(name for name in chain([other], numbered) if name not in used)
        path = path_of("processor", name)
        self._settings_editor.show(network, path, Setting(path, {"network": other}))

    def _choose_network(self, entry: LibraryEntry) -> None:
        """Insert an entry of the library; if there is no network yet, ask for its name."""
        if network := self._network_editor.network:
            self._insert(entry, network)
            return

        def on_answer(text: str) -> None:
            self._network_editor.attempt(partial(self._insert, entry, text.strip()))

        self._screen.open_prompt(Question(sign=f"new network for {entry.name}: ", done=on_answer))

    def _insert(self, entry: LibraryEntry, network: str) -> None:
        """Put the processors of an entry into the draft; names that are in use get a number."""
        check_name(network)
        spec = self._network_editor.draft_of(network).spec
        grown = library.insertion_edit(entry)(spec)
        added = [processor for processor in grown.processors if processor not in spec.processors]
        words = f"add {entry.address} from the library"
        self._network_editor.edit(network, words, lambda _spec: grown, Item(added[0].name))
        if names := library.to_adapt(added):
            message = (
                f"the code of {', '.join(names)} selects plugs by name: adapt it to the new names"
            )
            self._screen.show_message(message, Tone.WARN)
