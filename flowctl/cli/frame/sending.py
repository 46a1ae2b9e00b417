"""The work of `flowctl send`: sends in batches, and prints the IDs when they are durable."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

from flowctl.base.clock import Clock
from flowctl.base.text.formatting import plural
from flowctl.cli.frame import piping
from flowctl.cli.frame.line_input import open_input
from flowctl.cli.frame.payloads import Form
from flowctl.errors import FlowError, InvalidInput, PublishFailed
from flowctl.model.calls.canvas import Node
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.output.render.basics.table import Document
from flowctl.services.calls import balancing
from flowctl.services.control import Control
from flowctl.services.outages import LastKnown, sending
lazy from flowctl.services.calls import calls, canvases

BATCH = 5000
BATCH_BYTES = 16 * 1024 * 1024
LINGER = 0.2
"""Seconds for which a line of a pipe waits for further ones."""


@dataclass
class Sender:
    """Sends the batches of one command."""

    control: Control
    address: str
    canvas: Node | None
    show: Callable[[Sequence[Document]], None]
    options: SendOptions
    broadcast: bool = False
    sent: int = 0
    """The number of payloads in earlier batches."""
    _last_ids: tuple[str, ...] = ()
    """The last call of the previous batch, by which an error shows that something was accepted."""
    _targets: LastKnown[balancing.SendTarget] = field(default_factory=LastKnown)

    def send(self, payloads: Sequence[Payload]) -> None:
        """Send payloads and show their calls, also those accepted before a queue refused others."""
        try:
            with sending(self.control, len(payloads)):
                if self.canvas is None:
                    self._send_to_sockets(payloads)
                else:
                    self._send_canvases(self.canvas, payloads)
        except FlowError as error:
            if self.sent:
                # Earlier batches make it a partial success, which has its own exit code.
                error.accepted = error.accepted or self._last_ids
                earlier = plural(self.sent, "line")
                error.reword(f"{earlier} sent before; the next ones: {error.message}")
            raise
        self.sent += len(payloads)

    def admit_list(self, payloads: Iterable[Payload]) -> Iterable[Payload]:
        """Return the payloads to send in batches; with a used key, all are read and checked."""
        if not self.options.key:
            return payloads

        control = self.control
        with sending(control, 0):
            if self.canvas is not None:
                network = control.settings.network
                return canvases.admit_list(control, self.canvas, payloads, self.options, network)
            target = self._target()
            options = target.with_scope(self.options)
            return calls.admit_list(control, target.sockets[0], payloads, options)

    def _target(self) -> balancing.SendTarget:
        # Looked up for each batch: the network may change while the input is open.
        look_up = partial(piping.target_of, self.control, self.address)
        return self._targets.read(self.control, self.address, look_up, "the first send")

    def _send_canvases(self, canvas: Node, payloads: Sequence[Payload]) -> None:
        network = self.control.settings.network
        ids = canvases.send(self.control, canvas, payloads, self.options, network=network)
        self._last_ids = tuple(ids[-1:])
        self.show([{"id": call_id} for call_id in ids])

    def _send_to_sockets(self, payloads: Sequence[Payload]) -> None:
        control = self.control
        target = self._target()
        if (self.broadcast or len(target.sockets) > 1) and any(part.argument for part in payloads):
            raise InvalidInput("--arg needs one task", remedy="name the task")

        options = target.with_scope(self.options)
        try:
            if self.broadcast:
                sent = balancing.broadcast(control, target.sockets, payloads, options)
            else:
                sent = balancing.send(control, target.sockets, payloads, options)
        except FlowError as error:
            if len(target.sockets) == 1 and (error.accepted or isinstance(error, PublishFailed)):
                name = target.sockets[0].name
                self.show([{"id": call_id, "socket": name} for call_id in error.accepted])
            raise

        self._last_ids = tuple(call_id for call_id, _ in sent[-1:])
        self.show([{"id": call_id, "socket": socket.name} for call_id, socket in sent])


class _PayloadBatch:
    """Payloads that are read and not sent yet."""

    def __init__(self, sender: Sender, clock: Clock) -> None:
        self._sender = sender
        self._clock = clock
        self._payloads: list[Payload] = []
        self._size = 0
        self._due = 0.0

    def add(self, payload: Payload) -> None:
        if not self._payloads:
            self._due = self._clock.monotonic() + LINGER
        self._payloads.append(payload)
        self._size += len(payload.body)
        if len(self._payloads) >= BATCH or self._size >= BATCH_BYTES:
            self.flush()

    def on_idle(self) -> float | None:
        if self._payloads and (left := self._due - self._clock.monotonic()) > 0:
            return left
        self.flush()
        return None

    def flush(self) -> None:
        payloads = self._payloads
        self._payloads = []
        self._size = 0
        if payloads:
            self._sender.send(payloads)


def send_lines(sender: Sender, data: str | None, form: Form) -> None:
    """Send each line of the data, or of stdin soon after it arrives.

    Raises:
        InvalidInput: a line is invalid. Of a file nothing was sent; of a pipe nothing, or all lines
            before it.
    """
    sender.options = sender.options.for_list()
    batch = _PayloadBatch(sender, sender.control.clock)
    if (stream := open_input(data, batch.on_idle)).seekable():
        # Check all lines of a file before the first is sent.
        start = stream.tell()
        for _ in piping.payloads_of(stream, form):
            pass
        stream.seek(start)

    try:
        for payload in sender.admit_list(piping.payloads_of(stream, form)):
            batch.add(payload)
    except InvalidInput as error:
        if not sender.sent:
            raise
        batch.flush()
        message = f"{error.message} ({plural(sender.sent, 'line')} sent before)"
        raise InvalidInput(message, remedy=error.remedy) from error

    batch.flush()
    if not sender.sent:
        sender.send([])  # reports an unknown socket
