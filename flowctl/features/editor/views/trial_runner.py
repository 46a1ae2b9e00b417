"""Try the network in the graph: run a socket here with a test message, and show what happens.

A `Trial` runs the network with the user's draft, and only reads from the cluster
(`services/local/trials.py`). The graph shows what is in `screen.trials`. Each run has its own event
`cancelled`, which also identifies it, so that late results of an earlier run are ignored.
"""

from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from threading import Event

from msgspec.structs import replace

from flowctl.errors import FlowError, InvalidInput
from flowctl.features.editor.views import draft_comparison
from flowctl.features.editor.views.network_editor import NetworkEditor
from flowctl.features.editor.views.socket_menu import choose_socket
from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from flowctl.features.graph.views.trial_notes import summary
from flowctl.features.monitoring.rules.folded_graphs import shown_names
from flowctl.model.addresses import SocketName, address_of, processor_of, socket_name
from flowctl.model.calls.messages import as_given
from flowctl.model.local_run import SocketInputs, Trial
from flowctl.model.networks.flow import NetworkSpec
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone, tone_of
from flowctl.output.render.calls.call_tables import body_text
from flowctl.output.render.calls.trials import call_tree, failures
from flowctl.recipe.editing.draft_edits import sockets_of
from flowctl.services.control import Control
from flowctl.services.local.run_recipe import NULL
from flowctl.services.local.trials import KnownInput
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.tui.commands.helping import Option
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.panels import Chooser, TextSheet
from flowctl.tui.widgets.prompt import InputText
lazy from flowctl.services.calls import calls
lazy from flowctl.services.local import trials
lazy from flowctl.services.networks import embedded_recipes


@dataclass(frozen=True)
class Start:
    """The socket to run, in a network or its draft."""

    spec: NetworkSpec
    socket: str

    @property
    def address(self) -> str:
        """The socket with its network."""
        return address_of(self.spec.name, self.socket)


class TrialRunner:
    """Runs sockets on this machine, one at a time."""

    def __init__(self, screen: PartScreen, network_editor: NetworkEditor) -> None:
        self._screen = screen
        self._network_editor = network_editor
        self._last: dict[str, KnownInput] = {}
        """The last input of each socket, by address."""
        self._began: dict[str, str] = {}
        """The socket that the last run began with, by network."""
        self._cancelled = Event()
        """Ends the present run; set if there is none."""
        self._cancelled.set()

    def do_try(self) -> None:
        """Run the selected socket with a test message, or cancel the run that the graph shows."""
        shown = self._screen.trials.get(self._network_editor.network)
        if shown and shown.ending is None:
            self.cancel()
        else:
            self._network_editor.attempt(self._choose_socket)

    def cancel(self) -> None:
        """Cancel the present run."""
        self._cancelled.set()

    def _choose_socket(self) -> None:
        self._screen.cockpit.refuse_remote("running functions")
        editor = self._network_editor
        spec = editor.draft_of(editor.network).spec
        choose_socket(
            self._screen,
            spec,
            f"Try which {self._screen.words.socket}?",
            lambda socket: self._prompt_input(Start(spec, socket)),
            [*self._repeat_options(spec), *self._comparison_options(spec)],
        )

    def _repeat_options(self, spec: NetworkSpec) -> list[Option]:
        """Return the option that repeats the last run with the present code.

        There is none if its socket is gone.
        """
        start = Start(spec, self._began.get(spec.name, ""))
        if start.socket not in sockets_of(spec, processor_of(SocketName(start.socket))):
            return []
        last = self._last[start.address]
        text = body_text(last.payload)
        shown = line((f"run {start.socket} again with ", Tone.NOTE), text)
        return [(shown, partial(self._run, start, last))]

    def _comparison_options(self, spec: NetworkSpec) -> list[Option]:
        """Return the option that compares a draft with recorded calls.

        There is none without edits or pure sockets.
        """
        draft = self._screen.drafts.of(spec.name)
        is_pure = any(socket.pure for processor in spec.processors for socket in processor.sockets)
        shown = line(("compare the draft with the calls of 24 hours", Tone.NOTE))
        compare = partial(draft_comparison.show, self._screen)
        return [(shown, partial(compare, draft))] if draft and draft.steps and is_pure else []

    def _prompt_input(self, start: Start, typed: str = "") -> None:
        """Let the user type JSON, or choose the last input or a recorded one."""
        last = self._last.get(start.address)
        trial = self._screen.trials.get(start.spec.name)
        options = [self._option(start, known) for known in (*_scheduled_inputs(start), _NONE)]
        options += self._comparison_options(start.spec)
        if trial:
            shown = line(("show the calls of the last run", Tone.NOTE))
            options.insert(0, (shown, partial(self._show_calls, trial)))
        if last:
            same = KnownInput(id="", status="the same input again", payload=last.payload)
            shown, _ = self._option(start, same)
            options.insert(0, (shown, partial(self._run, start, last)))
        if self._began.get(start.spec.name) != start.socket:
            # Insert it at the top, but below the socket's own last input.
            options[bool(last) : bool(last)] = self._repeat_options(start.spec)

        def options_for(text: str) -> list[Option]:
            if not text:
                return options
            typed_option: Option = (
                line("run with ", (text, Tone.STRONG)),
                partial(self._read, start, text),
            )
            return [typed_option, *_filter_options(options, text)]

        chooser = Chooser(f"Try {start.socket} on this machine", options_for)
        chooser.foot = "type JSON, or search   Enter run   Esc close"
        chooser.typed = InputText(typed, len(typed))
        self._screen.open_panel(chooser)
        self._add_known(start, options, chooser)

    def _add_known(self, start: Start, options: list[Option], chooser: Chooser) -> None:
        """Add the recorded inputs to an open list; without the cluster there are none."""
        screen = self._screen

        def add(known: Sequence[KnownInput]) -> None:
            options.extend(self._option(start, known_input) for known_input in known)
            if chooser.open:
                chooser.draw()

        def read(control: Control) -> None:
            screen.call_later(add, trials.known_inputs(control, start.spec.name, start.socket))

        screen.threads.submit(read)

    def _option(self, start: Start, known: KnownInput) -> Option:
        """Return the line of an input, which runs the socket with it."""
        shown = line(
            f"{body_text(known.payload)}  ",
            (known.status, tone_of("status", known.status) if known.id else Tone.DIM),
            (f"  {known.id[:12]}", Tone.DIM),
        )
        return shown, partial(self._run, start, known)

    def _read(self, start: Start, text: str) -> None:
        """Run with a typed input; an invalid one can be corrected."""
        try:
            payload = as_given(calls.json_payload(text))
        except InvalidInput as error:
            self._screen.show_message(error.message, Tone.WARN)
            self._prompt_input(start, text)
        else:
            self._run(start, KnownInput(id="", status="", payload=payload))

    def _run(self, start: Start, known: KnownInput) -> None:
        self.cancel()  # one of a draft that was edited in the meantime
        screen = self._screen
        cancelled = Event()
        self._last[start.address] = known
        self._cancelled = cancelled
        self._began[start.spec.name] = start.socket
        environ = screen.cockpit.environ

        def run(control: Control) -> None:
            payloads = (trials.whole(control, known.payload),)
            context = trials.known_context(control, known)
            given = [SocketInputs(socket=start.socket, payloads=payloads, recorded=context)]
            recipe, feeds = embedded_recipes.whole(
                Recipe(spec=start.spec, source=""), given, lambda: nullcontext(control)
            )
            shown = shown_names(start.spec, recipe.spec)

            def show(trial: Trial) -> None:
                screen.call_later(self._show, start, cancelled, replace(trial, shown=shown))

            end = trials.run(
                recipe.spec,
                feeds,
                blobs=recipe.blobs,
                environ=environ,
                cancelled=cancelled,
                show=show,
            )
            screen.call_later(self._end, start, cancelled, replace(end, shown=shown))

        def on_error(error: FlowError) -> None:
            screen.call_later(self._explain, start, cancelled, error)

        screen.trials[start.spec.name] = Trial(calls=())
        self._draw(start)
        screen.threads.submit(run, on_error)

    def _is_shown(self, start: Start, cancelled: Event) -> bool:
        """Return whether the graph still shows a run; edits and Esc remove it."""
        return self._cancelled is cancelled and start.spec.name in self._screen.trials

    def _draw(self, start: Start, item: Item | None = None) -> bool:
        """Draw the network with its trial run, with the cursor on an item.

        Returns whether it is on the screen.
        """
        view = self._screen.view
        if not isinstance(view, Graph) or self._network_editor.network != start.spec.name:
            return False
        view.trial_changed()
        if item:
            view.go_to(item)
        self._screen.repaint_bars()
        return True

    def _show(self, start: Start, cancelled: Event, trial: Trial) -> None:
        """Show a run in the graph."""
        if self._is_shown(start, cancelled):
            self._screen.trials[start.spec.name] = trial
            self._draw(start)

    def _end(self, start: Start, cancelled: Event, trial: Trial) -> None:
        """Show the outcome in the graph; of failures also the tracebacks."""
        if not self._is_shown(start, cancelled):
            return
        screen = self._screen
        screen.trials[start.spec.name] = trial
        failed = failures(trial.calls)
        socket = failed[0].call.socket if failed else start.socket
        if not self._draw(start, Item(trial.shown.get(processor_of(SocketName(socket)), socket))):
            screen.show_message(f"{start.address}:{summary(trial).text}")
        elif failed and screen.panel is None:
            self._show_calls(trial)

    def _explain(self, start: Start, cancelled: Event, error: FlowError) -> None:
        """Show why nothing could run, which may contain a traceback."""
        if not self._is_shown(start, cancelled):
            return
        del self._screen.trials[start.spec.name]
        self._draw(start)
        rows = [line((row, Tone.BAD)) for row in error.message.splitlines()]
        remedy_lines = [line(""), line(error.remedy)] if error.remedy else []
        self._screen.open_panel(TextSheet(f"{start.socket} cannot run", [*rows, *remedy_lines]))

    def _show_calls(self, trial: Trial) -> None:
        self._screen.open_panel(_Calls(trial))


class _Calls(TextSheet):
    """The calls of a trial run, wrapped within their tree."""

    def __init__(self, trial: Trial) -> None:
        super().__init__("Calls of the run on this machine", ())
        self._trial = trial

    def content(self, width: int) -> Sequence[Line]:
        """Return the tree, and why the run was stopped."""
        stopped = [line((self._trial.stopped, Tone.WARN))] if self._trial.stopped else []
        self._lines = [*call_tree(self._trial.calls, width), *stopped]
        return super().content(width)


_NONE = KnownInput(id="", status="no input", payload=NULL)


def _scheduled_inputs(start: Start) -> Iterator[KnownInput]:
    """Yield the input of the scheduled calls of a socket, if it has one."""
    for processor in start.spec.processors:
        for socket in processor.sockets:
            name = socket_name(processor.name, socket.name)
            schedule = socket.schedule
            if name == start.socket and schedule and schedule.payload != "null":
                payload = calls.json_payload(schedule.payload)
                yield KnownInput(id="", status="the input of its schedule", payload=payload)


def _filter_options(options: Sequence[Option], text: str) -> list[Option]:
    return [option for option in options if text.lower() in option[0].text.lower()]
