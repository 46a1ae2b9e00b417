"""Send a message to the selected socket of the network in the graph."""

import json
import re
import shlex
from contextlib import suppress
from functools import partial

import msgspec
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.errors import InvalidInput, Refused
from flowctl.features.editor.views.network_editor import NetworkEditor
from flowctl.features.editor.views.socket_menu import choose_socket
from flowctl.model.addresses import address_of
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Payload, SendOptions, as_given
from flowctl.model.networks.flow import NetworkSpec
from flowctl.output.render.basics.tones import Tone
from flowctl.portable.formats.written_numbers import rewrite
from flowctl.services.control import Control
from flowctl.services.networks.typed_inputs import needed_arguments, with_arguments
from flowctl.tui.commands.action_runner import ActionRunner
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.core.targets import line
from flowctl.tui.widgets.prompt import Question
lazy from flowctl.services.calls import calls
lazy from flowctl.services.networks import sockets


class MessageSender:
    """Sends messages that the user types."""

    def __init__(
        self, screen: PartScreen, network_editor: NetworkEditor, action_runner: ActionRunner
    ) -> None:
        self._screen = screen
        self._network_editor = network_editor
        self._action_runner = action_runner

    def do_send(self) -> None:
        """Ask for a message, and send it to the selected socket."""
        self._network_editor.attempt(self._choose)

    def _choose(self) -> None:
        editor = self._network_editor
        if editor.view.draft:
            raise Refused("a draft has no queues", remedy="t tries it, Enter applies it")
        if not editor.view.link().fresh:
            raise Refused("disconnected: nothing can be sent until the connection is back")
        snapshot = editor.view.snapshot
        assert snapshot is not None, "the data is fresh"
        # With the copies of other networks, whose functions may need several arguments.
        processors = tuple(processor.spec for processor in snapshot.stored.processors)
        running = replace(snapshot.spec, processors=processors)
        choose_socket(
            self._screen,
            snapshot.spec,
            f"Send to which {self._screen.words.socket}?",
            partial(self._prompt, running),
        )

    def _prompt(self, spec: NetworkSpec, socket: str, typed: str = "") -> None:
        names = needed_arguments(spec, socket)
        what = f"JSON object with {', '.join(names)}" if names else 'JSON, such as {"id": 7}'
        self._screen.open_prompt(
            Question(
                sign=f"send to {socket}: ",
                hint=f"{what}; may end with --tag order=7",
                start=typed,
                done=partial(self._read, spec, socket),
            )
        )

    def _read(self, spec: NetworkSpec, socket: str, text: str) -> None:
        """Send a typed message; an invalid one can be corrected."""
        if not text.strip():
            self._screen.show_message("nothing was sent")
            return
        try:
            data, tags = split_tags(text)
            options = SendOptions().with_tags(tags)
            payload = with_arguments(spec, socket, as_given(calls.json_payload(data)))
        except InvalidInput as error:
            self._screen.show_message(error.message, Tone.WARN)
            self._prompt(spec, socket, text)
            return
        address = address_of(spec.name, socket)

        def act(control: Control) -> str:
            (call_id,) = calls.send(control, sockets.find(control, address), [payload], options)
            return f"sent to {socket}: call {call_id[:12]}"

        arguments = [*_command_arguments(payload), *(f"--tag={tag}" for tag in options.tags)]
        self._action_runner.carry_out(act, line("flowctl", "send", address, *arguments))


def split_tags(text: str) -> tuple[str, list[str]]:
    """Return the JSON of a typed message, and the tags after it.

    >>> split_tags('"a --tag b=c" --tag order=7 --tag="city=New York"')
    ('"a --tag b=c"', ['order=7', 'city=New York'])
    """
    text = text.strip()
    with suppress(ValueError, RecursionError):  # the check of the JSON reports it
        end = json.JSONDecoder().raw_decode(text)[1]
        words = shlex.split(re.sub(r"(?<=\s--tag)=", " ", text[end:]))
        if words and set(words[::2]) == {"--tag"} and len(words) % 2 == 0:
            return text[:end], words[1::2]
    return text, []


def _command_arguments(payload: Payload) -> list[str]:
    """Return a message as arguments of `flowctl send`."""
    if payload.content_type != ARGUMENTS:
        return [payload.body.decode()]
    values = decoding.decode(payload.body, dict[str, msgspec.Raw])
    return [f"--arg={name}={rewrite(bytes(value))}" for name, value in values.items()]
