"""The list of what can be added to a `Draft`: a processor, a library entry, or another network.

`NetworkEditor.attempt` runs an edit, unless changes are disabled, and shows its errors.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain, count

from flowctl.base.text.formatting import one_line
from flowctl.errors import FlowError, InvalidInput
from flowctl.features.editor.rules.form import Setting, path_of
from flowctl.features.editor.views.library import LibraryView
from flowctl.features.editor.views.network_editor import NetworkEditor, check_name
from flowctl.features.editor.views.processor_editor import ProcessorEditor
from flowctl.features.editor.views.settings_editor import SettingsEditor
from flowctl.features.graph.drawing.cursor import Item
from flowctl.model.addresses import split_name
from flowctl.model.networks.library import LibraryEntry
from flowctl.model.networks.nodes import ProcessorType
from flowctl.output.render.basics.lines import line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.commands.helping import Option, filter_options
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.panels import Chooser
from flowctl.tui.widgets.prompt import InputText, Question
lazy from flowctl.services.editing import library
lazy from flowctl.services.networks import networks

_WITHOUT_CODE = {
    ProcessorType.GATE: "forward values until it is closed",
    ProcessorType.APPROVAL: "hold values until a person approves them",
    ProcessorType.SCHEMA: "forward values that match a JSON Schema",
    ProcessorType.DATA: "send an object",
    ProcessorType.PIPELINE: "call sockets in sequence",
    ProcessorType.PARALLEL: "call sockets in parallel",
    ProcessorType.FUNNEL: "call sockets, then one with all their results",
    ProcessorType.SEGMENT: "call a socket with the chunks of a list",
}
"""The types that need no code, and what they do."""
_FIRST_NETWORK = "main"
_ROUTER = "send values by conditions, which are functions"


class Additions(Chooser):
    """The list; the typed text is the name of a new processor, or searches the library."""

    sign = "add processor: "
    foot = "type a name, or words to search   Enter add   Esc close"


class AddMenu:
    """Adds to the draft in the graph what its user chooses from a list."""

    def __init__(
        self,
        screen: PartScreen,
        network_editor: NetworkEditor,
        processor_editor: ProcessorEditor,
        settings_editor: SettingsEditor,
    ) -> None:
        self._screen = screen
        self._network_editor = network_editor
        self._processor_editor = processor_editor
        self._settings_editor = settings_editor
        self._entries: list[LibraryEntry] = []
        self._networks: list[str] = []
        """The other networks."""

    def do_add_processor(self) -> None:
        """Open the list."""
        self._network_editor.attempt(self._open)

    def _open(self, typed: str = "") -> None:
        network = self._network_editor.network
        panel = Additions(f"Add to {network}" if network else "Add to a new network", self._options)
        panel.typed = InputText(typed, len(typed))
        self._screen.open_panel(panel)

        def show(entries: list[LibraryEntry], others: list[str]) -> None:
            self._entries = entries
            self._networks = others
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
        """Return the options for a typed text.

        Their order: what has exactly this name, a new processor, what matches the text, and the
        types without code.
        """
        text = text.strip()
        library_options = self._library_options(text.lower().split())
        if not text:
            return [
                (line(("type the name of a new processor", Tone.DIM)), self._open),
                *library_options,
            ]
        if " " in text:  # words to search, which are no name
            return library_options
        exact = [option for option in library_options if option[0].text.split()[0] == text]
        library_options = [option for option in library_options if option not in exact]
        network, name = split_name(text)
        network = network or self._network_editor.network
        try:
            self._processor_editor.check_new(network, name)
        except InvalidInput as error:
            return [
                *exact,
                (line((sentence(error), Tone.WARN)), partial(self._open, text)),
                *library_options,
            ]

        def new(
            kind: str, description: str, act: Callable[..., None], type_: ProcessorType
        ) -> Option:
            add = partial(self._in_network, network, name, partial(act, name=name, type_=type_))
            return self._option(text, kind, description, add)

        prompt_code = self._processor_editor.prompt_code
        code = new("", "new processor; enter its code next", prompt_code, ProcessorType.TASK)
        router = new("router", _ROUTER, prompt_code, ProcessorType.ROUTER)
        others = [
            new(str(type_), purpose, self._begin, type_) for type_, purpose in _WITHOUT_CODE.items()
        ]
        return [*exact, code, *library_options, router, *others]

    def _library_options(self, words: Sequence[str]) -> list[Option]:
        """Return the library entries and the other networks that contain all of these words."""
        entries = [
            self._option(entry.name, "library", entry.description, partial(self._add_entry, entry))
            for entry in self._entries
        ]
        embeddable = self._networks if self._network_editor.network else ()
        others = [
            self._option(other, "network", "use it as a processor", partial(self._embed, other))
            for other in embeddable
        ]
        return [
            option
            for option in (*entries, *others)
            if all(word in option[0].text.lower() for word in words)
        ]

    def _option(self, name: str, kind: str, description: str, act: Callable[[], None]) -> Option:
        shown = line(
            (f"{name:<16}  ", Tone.NAME),
            (f"{kind}: " if kind else "", Tone.DIM),
            one_line(description, 200),
        )
        return shown, partial(self._network_editor.attempt, act)

    def _begin(self, network: str, name: str, type_: ProcessorType) -> None:
        """Add a processor without code, and open its settings."""
        self._processor_editor.check_new(network, name)
        path = path_of("processor", name)
        self._settings_editor.show(network, path, Setting(path, {"type": str(type_)}))

    def _embed(self, other: str) -> None:
        """Put a processor into the draft that stands for another network, and open its settings."""
        network = self._network_editor.network
        used = {
            processor.name for processor in self._network_editor.draft_of(network).spec.processors
        }
        numbered = (f"{other}-{number}" for number in count(2))
        name = next(name for name in chain([other], numbered) if name not in used)
        path = path_of("processor", name)
        self._settings_editor.show(network, path, Setting(path, {"network": other}))

    def _in_network(
        self, network: str, what: str, add: Callable[[str], object], typed: str = ""
    ) -> None:
        """Add something to a network; if there is none yet, prompt until its name is valid."""

        def on_answer(text: str) -> None:
            try:
                check_name(name := text.strip() or _FIRST_NETWORK)
            except InvalidInput as error:
                self._screen.show_message(sentence(error), Tone.WARN)
                self._in_network("", what, add, text)
            else:
                self._network_editor.attempt(partial(add, name))

        if network:
            add(network)
            return
        sign = f"new network for {what}{' (letters, digits, - and _)' if typed else ''}: "
        hint = f"its name; Enter for {_FIRST_NETWORK}"
        self._screen.open_prompt(Question(sign=sign, done=on_answer, start=typed, hint=hint))

    def do_insert(self) -> None:
        """Add the selected entry of the library's view to a draft, and show that in the graph."""
        screen = self._screen
        editor = self._network_editor
        view = self._screen.view
        assert isinstance(view, LibraryView)
        if (entry := view.entry) is None:
            screen.show_message("nothing is selected", Tone.WARN)
            return

        def add(network: str, _name: str) -> None:
            name = self._insert(entry, network)
            screen.navigation.go(ViewLocation("graph", Target("network", network), name))

        def into(network: str) -> None:
            editor.read_network(lambda _control: (network, ""), add)

        options: list[Option] = [
            (line((name, Tone.NAME)), partial(into, name)) for name in view.networks
        ]
        if len(options) > 1:
            chooser = Chooser(
                f"Add {entry.name} to which network?", partial(filter_options, options)
            )
            chooser.most = min(len(options), chooser.most)
            editor.attempt(partial(screen.open_panel, chooser))
        else:
            editor.attempt(partial(self._in_network, "".join(view.networks), entry.name, into))

    def _add_entry(self, entry: LibraryEntry) -> None:
        self._in_network(self._network_editor.network, entry.name, partial(self._insert, entry))

    def _insert(self, entry: LibraryEntry, network: str) -> str:
        """Put the processors of an entry into the draft, and return the first.

        Names that are in use get a number.
        """
        spec = self._network_editor.draft_of(network).spec
        grown = library.insertion_edit(entry)(spec)
        added = [processor for processor in grown.processors if processor not in spec.processors]
        description = f"add {entry.address} from the library"
        self._network_editor.edit(network, description, lambda _spec: grown, Item(added[0].name))
        if names := library.to_adapt(added):
            message = (
                f"the code of {', '.join(names)} selects plugs by name: adapt it to the new names"
            )
            self._screen.show_message(message, Tone.WARN)
        return added[0].name
