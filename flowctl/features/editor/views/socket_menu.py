"""The sockets of the selected card, to send a message to one of them or to try it.

If the selected processor stands for another network, the menu has the sockets by which values enter
that network (`rules/plug_ends.py`).
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from flowctl.errors import FlowError, Refused
from flowctl.features.editor.rules.plug_ends import PlugEnds
from flowctl.model.networks.flow import NetworkSpec
from flowctl.output.render.basics.lines import line
from flowctl.output.render.basics.tones import Tone
from flowctl.recipe.editing.draft_edits import sockets_of
from flowctl.services.control import Control
from flowctl.tui.commands.helping import Option, filter_options
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.panels import Chooser
lazy from flowctl.services.networks import embedded_recipes

Act = Callable[[str], None]


def choose_socket(
    screen: PartScreen, spec: NetworkSpec, title: str, act: Act, first: Sequence[Option] = ()
) -> None:
    """Call a function with the selected socket.

    If there are several, the user chooses one of them or one of the options in `first`.

    For a processor that stands for a network, these are the copied sockets that values enter by.

    Raises:
        Refused: the selected processor has no socket.
    """
    target = screen.view.target()
    assert target is not None, "the action needs one"
    user = target.processor
    if any(processor.name == user and processor.network for processor in spec.processors):
        _choose_entry(screen, spec, user, title, act)
        return
    names = sockets_of(spec, target.name)
    if not names:
        raise Refused(f"{target.name} has no socket")
    if len(names) == 1:
        act(names[0])
    else:
        options = [*first, *_options({name: name for name in names}, act)]
        screen.open_panel(Chooser(title, lambda text: filter_options(options, text)))


def _options(sockets: Mapping[str, str], act: Act) -> list[Option]:
    return [(line(name), partial(act, socket)) for name, socket in sockets.items()]


def _choose_entry(screen: PartScreen, spec: NetworkSpec, user: str, title: str, act: Act) -> None:
    """Read the entries of a network; keys typed in the meantime search the list."""
    again = partial(_choose_entry, screen, spec, user, title, act)
    options: list[Option] = [(line(("reading networks", Tone.DIM)), again)]
    panel = Chooser(title, lambda text: filter_options(options, text))
    screen.open_panel(panel)

    def show(entries: Mapping[str, str], why_none: str) -> None:
        if not panel.open:
            return
        if len(entries) > 1 or (entries and panel.typed.text):
            options[:] = _options(entries, act)
            panel.draw()
            return
        panel.close()
        if entries:
            act(*entries.values())
        else:
            screen.show_message(why_none, Tone.WARN)

    def read(control: Control) -> None:
        ends = PlugEnds(spec, embedded_recipes.used_networks(control, spec).get)
        screen.call_later(
            show, ends.entries(user), f"{user} has no socket that values can enter by"
        )

    def on_error(error: FlowError) -> None:
        screen.call_later(show, {}, f"cannot read the network of {user}: {sentence(error)}")

    screen.threads.submit(read, on_error)
