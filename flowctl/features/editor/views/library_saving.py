"""Save processors of the graph, with the plugs between them, as an entry of the library."""

from collections.abc import Sequence
from functools import partial

from flowctl.base.text.formatting import first_of
from flowctl.errors import Refused
from flowctl.features.editor.views.draft_copies import selection
from flowctl.features.editor.views.network_editor import NetworkEditor, check_name
from flowctl.model.networks.flow import NetworkSpec
from flowctl.services.control import Control
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.services.editing import library


class LibrarySaving:
    """Saves the marked processors, or the selected one, as the draft has them."""

    def __init__(
        self, screen: PartScreen, network_editor: NetworkEditor, action_runner: ActionRunner
    ) -> None:
        self._screen = screen
        self._network_editor = network_editor
        self._action_runner = action_runner

    def do_save_to_library(self) -> None:
        """Ask for the name of the entry."""
        self._network_editor.attempt(self._prompt)

    def _prompt(self) -> None:
        source, chosen = selection(self._network_editor)

        def on_answer(text: str) -> None:
            self._network_editor.attempt(partial(self._describe, source, chosen, text.strip()))

        self._screen.open_prompt(
            Question(
                sign=f"save {first_of(chosen)} to the library as: ",
                done=on_answer,
                start=chosen[0] if len(chosen) == 1 else "",
                is_proposal=True,
                hint="the name of an entry; a present one gets a new version",
            )
        )

    def _describe(self, source: NetworkSpec, chosen: Sequence[str], name: str) -> None:
        if not name:
            raise Refused("nothing was saved")
        check_name(name)

        def save(description: str) -> None:
            def act(control: Control) -> str:
                saved = library.save(control, name, source, chosen, description.strip())
                return f"library entry {saved.address} saved"

            self._action_runner.carry_out(act, library.add_command(name, source.name, chosen))

        hint = "what it does; Enter for the descriptions of its processors"
        self._screen.open_prompt(Question(sign=f"description of {name}: ", done=save, hint=hint))
