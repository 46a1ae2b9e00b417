"""Run plugins: a command of the cockpit, or a program.

A program runs in a view, in the background or in the terminal.

A `Plugin` is a key that the user defines in `plugins.toml`. A plugin with placeholders runs once
for each selected object; any other runs once, with the target None.
"""

import shlex
import subprocess
from collections.abc import Sequence

from textual.app import SuspendNotSupported

from flowctl.base.text.formatting import plural
from flowctl.errors import FlowError, InvalidInput
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.commands.suspend import lend
from flowctl.tui.core import confirmation
from flowctl.tui.core.plugins import Plugin
from flowctl.tui.core.programs import Execution, answer, environment
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation


class PluginRunner:
    """Runs plugins."""

    def __init__(self, screen: PartScreen) -> None:
        self._screen = screen

    def do_plugin(self, plugin: Plugin) -> None:
        """Run a plugin for each object of the selection."""
        screen = self._screen
        targets: list[Target | None] = list(screen.view.targets()) if plugin.about else [None]
        hidden = screen.view.hidden_targets() if plugin.about else []
        try:
            if not targets:
                raise InvalidInput(confirmation.no_target_reason(hidden))
            lines = [plugin.line(target) for target in targets]
        except FlowError as error:
            screen.show_message(f"{plugin.name}: {error.message}", Tone.WARN)
            return
        if why := self._refusal(plugin, targets):
            screen.show_message(why, Tone.WARN)
        elif plugin.confirm or hidden or len(targets) > 1:
            question = _question(plugin, lines, len(hidden))
            screen.confirm(question, lambda: self._do(plugin, targets))
        else:
            self._do(plugin, targets)

    def _refusal(self, plugin: Plugin, targets: Sequence[Target | None]) -> str:
        if not plugin.dangerous:
            return ""
        if not plugin.about:
            return "read-only mode: changes are disabled" if self._screen.cockpit.readonly else ""
        meant = [target for target in targets if target is not None]
        return confirmation.refusal(plugin.action, self._screen.action_state(meant, ()))

    def _do(self, plugin: Plugin, targets: Sequence[Target | None]) -> None:
        if plugin.dangerous:
            self._screen.view.unmark([target for target in targets if target])
        for target in targets:
            if plugin.command:
                self._screen.run_command(plugin.line(target))
            elif plugin.terminal:
                self._in_front(plugin, target)
            elif plugin.background:
                self._behind(plugin, target)
            else:
                self._show_output(plugin.program(target))

    def _show_output(self, words: Sequence[str]) -> None:
        cockpit = self._screen.cockpit
        env = self._environment()
        execution = Execution(lambda: answer(words, env)[1], cockpit.clock.now)
        about = Target("program", shlex.join(words))
        self._screen.navigation.go(ViewLocation("output", about, execution=execution), inside=True)

    def _environment(self) -> dict[str, str]:
        cockpit = self._screen.cockpit
        return environment(cockpit.settings, readonly=cockpit.readonly)

    def _in_front(self, plugin: Plugin, target: Target | None) -> None:
        screen = self._screen
        words = plugin.program(target)
        try:
            code = lend(screen.app, lambda: subprocess.call(words, env=self._environment()))
        except SuspendNotSupported:
            screen.show_message(f"{plugin.name}: no terminal is available", Tone.WARN)
        except OSError as error:
            screen.show_message(f"{plugin.name}: {words[0]}: {error.strerror}", Tone.BAD)
        else:
            screen.show_message(*_exit_message(plugin.name, code), command=plugin.line(target))

    def _behind(self, plugin: Plugin, target: Target | None) -> None:
        screen = self._screen
        words = plugin.program(target)
        env = self._environment()
        shown = plugin.line(target)

        def job(_control: Control) -> None:
            code, output = answer(words, env)
            text, tone = _exit_message(plugin.name, code)
            screen.report(f"{text}: {output[-1]}" if output else text, tone, shown)

        screen.threads.submit(job)


def _exit_message(name: str, code: int) -> tuple[str, Tone]:
    return (f"{name}: done", Tone.GOOD) if code == 0 else (f"{name}: exit code {code}", Tone.BAD)


def _question(plugin: Plugin, lines: Sequence[str], unseen: int) -> list[Line]:
    question = [
        line((plugin.action.summary, Tone.STRONG), f", {plural(len(lines), 'time')}"),
        line(""),
        *(line(("$ ", Tone.DIM), (command, Tone.NOTE)) for command in lines[: confirmation.SHOWN]),
    ]
    if len(lines) > confirmation.SHOWN:
        question.append(line(f"  and {len(lines) - confirmation.SHOWN} more"))
    return [*question, *confirmation.hidden_warning(unseen)]
