"""The list of plugs that can be added to a draft from the selected object."""

from collections.abc import Mapping, Sequence
from functools import partial

from flowctl.errors import FlowError, Refused
from flowctl.features.editor.rules.connections import add_plug, possible_plugs
from flowctl.features.editor.rules.plug_ends import PlugEnds
from flowctl.features.editor.views.network_editor import NetworkEditor
from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views import drafted_graph
from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec
from flowctl.output.render.basics.lines import Line, Span, line
from flowctl.output.render.basics.tones import Tone
from flowctl.recipe.load.arguments import function_of, join_arguments
from flowctl.services.control import Control
from flowctl.tui.commands.helping import Option, filter_options
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.panels import Chooser
lazy from flowctl.services.networks import embedded_recipes, recipe_reading


class PlugMenu:
    """Adds a plug to the draft in the graph."""

    def __init__(self, screen: PartScreen, network_editor: NetworkEditor) -> None:
        self._screen = screen
        self._network_editor = network_editor

    def do_connect(self) -> None:
        """Let the user choose a plug from the selected object."""
        self._network_editor.attempt(self._open)

    def _open(self) -> None:
        editor = self._network_editor
        target = editor.view.target()
        spec = editor.draft_of(editor.network).spec
        assert target is not None, "the action needs one"
        name = target.name
        if not any(processor.network for processor in spec.processors):
            self._choose(name, self._options(spec, name, {}))
            return
        # The keys that the user types in the meantime search the list.
        options: list[Option] = [(line(("reading networks", Tone.DIM)), self.do_connect)]
        panel = self._choose(name, options)

        def show(networks: Mapping[str, NetworkSpec]) -> None:
            if not panel.open:
                return
            try:
                options[:] = self._options(spec, name, networks)
            except Refused as error:
                panel.close()
                self._screen.show_message(sentence(error), Tone.WARN)
            else:
                panel.draw()

        def read(control: Control) -> None:
            self._screen.call_later(show, embedded_recipes.used_networks(control, spec))

        def on_error(error: FlowError) -> None:
            message = f"cannot read the networks that {spec.name} uses: {sentence(error)}"
            self._screen.report(message, Tone.WARN)
            self._screen.call_later(show, {})

        self._screen.threads.submit(read, on_error)

    def _choose(self, name: str, options: list[Option]) -> Chooser:
        panel = Chooser(f"Connect {name}", lambda text: filter_options(options, text))
        self._screen.open_panel(panel)
        return panel

    def _options(
        self, spec: NetworkSpec, name: str, networks: Mapping[str, NetworkSpec]
    ) -> list[Option]:
        """Return the possible plugs.

        Raises:
            Refused: there are none.
        """
        read = None if self._screen.cockpit.is_remote else recipe_reading.source_text
        ends = PlugEnds(spec, networks.get)
        plugs = sorted(
            dict.fromkeys(
                plug
                for socket in ends.of(name)
                for plug in possible_plugs(spec, socket, read, ends)
            ),
            key=lambda plug: (plug.allow_cycle, plug.kind is not PlugKind.RESULT),
        )
        if not plugs:
            raise Refused(f"{name} can be connected to nothing else", remedy="A adds a processor")

        needed = {}
        for target in {plug.target for plug in plugs if plug.argument}:
            end = ends.sockets[SocketName(target)]
            needed[target] = join_arguments(
                end.socket, function_of(end.processor, end.socket, read)
            )

        return [
            (_plug_line(plug, needed.get(plug.target, ())), partial(self._connect, plug, ends))
            for plug in plugs
        ]

    def _connect(self, plug: PlugSpec, ends: PlugEnds) -> None:
        editor = self._network_editor
        description = f"connect {plug.source} to {plug.target}"
        item = Item(processor_of(plug.target))

        def change(spec: NetworkSpec) -> NetworkSpec:
            return add_plug(ends.with_names(spec, plug), plug)

        editor.attempt(lambda: editor.edit(editor.network, description, change, item))


def _plug_line(plug: PlugSpec, needed: Sequence[str]) -> Line:
    """Return the line of a plug, with the `needed` arguments that it leaves without a value."""
    shown = drafted_graph.plug_line(plug)
    if plug.argument or not needed:
        return shown
    first, *others = needed
    missing = Span(f", fills only {first}: {', '.join(others)} missing", Tone.DIM)
    return Line((*shown.spans, missing))
