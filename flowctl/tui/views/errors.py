"""Failures grouped by socket and exception, with retry and delete."""

from __future__ import annotations

from collections.abc import Callable

from flowctl.render.basics.listing import Board, board
from flowctl.render.calls.failures import failures as table
from flowctl.services.calls import failures, replays
from flowctl.services.control import Control
from flowctl.services.operations import Danger
from flowctl.services.queues import queues
from flowctl.services.queues.cancelled_runs import describe_left_out
from flowctl.text.formatting import plural
from flowctl.tui.core.actions import Action, Effect, change
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.view_history import ViewPlace


def _parts(target: Target) -> tuple[str, str]:
    socket, _, kind = target.name.partition(" ")
    return socket, kind


def _retry(control: Control, target: Target, _argument: str) -> str:
    socket, kind = _parts(target)
    if not kind:
        dead = queues.find(control, f"{target.network}/{socket}", dead=True)
        count = sum(queues.retry(control, dead, []).values())
        message = f"{target.name}: {plural(count, 'call')} retried"
        return "; ".join(filter(None, [message, describe_left_out(control, dead)]))
    found = failures.of_group(control, target.network, socket, kind)
    found, ended = replays.by_cancelled_run(control, found)
    skipped = f"; {plural(len(ended), 'call')} of cancelled runs skipped" if ended else ""
    count = len(replays.retry(control, found))
    return f"{target.name}: {plural(count, 'call')} retried{skipped}"


def _forget(control: Control, target: Target, _argument: str) -> str:
    socket, kind = _parts(target)
    if not kind:
        dead = queues.find(control, f"{target.network}/{socket}", dead=True)
        return f"{dead}: {plural(queues.purge(control, dead), 'message')} moved to the trash"
    found = failures.of_group(control, target.network, socket, kind, repeated=True)
    return f"{target.name}: {plural(replays.remove(control, found), 'failure')} deleted"


def _command(verb: str, dead: str) -> Callable[[Target, str], str]:
    def format_command(target: Target, _argument: str) -> str:
        socket, kind = _parts(target)
        scope = ["-n", target.network] if target.network else []
        sure = ["-y"] if verb == "rm" else []
        if not kind:
            return line("flowctl", "queue", dead, f"{target.network}.{socket}.dead", *sure)
        return line("flowctl", *scope, "errors", verb, "--socket", socket, "--type", kind, *sure)

    return format_command


def _amount(target: Target) -> str:
    return plural(int(target.document.get("calls") or target.document.get("letters") or 0), "call")


CHANGES = (
    change(
        "failure.retry", "Q", "retry all calls of this group", Danger.MODERATE,
        Effect(_command("retry", "retry"), _retry, "retry", warning=_amount),
    ),
    change(
        "failure.forget", "D", "delete these failures and dead letters for good", Danger.SEVERE,
        Effect(_command("rm", "purge"), _forget, "forget", warning=_amount),
    ),
)  # fmt: skip


class Failures(ListView):
    """A row for each socket and exception."""

    word, also = "errors", ("failures", "dead")
    none = "no failures on record"
    words = "Failed calls and dead letters by socket and exception"
    kind, shell = "failure", "errors"
    period = 2.0

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return CHANGES

    def reader(self) -> Read:
        """Sum the newest failures."""
        selected = self.selection()

        def read(control: Control) -> Board:
            found = failures.groups(control, selected.network)
            if selected.processor:
                found = [item for item in found if item.socket.startswith(f"{selected.processor}.")]
            return board(table(found, control.clock.now()))

        return read

    def do_enter(self) -> None:
        """Open the calls of the group, or its dead letters if no call is recorded."""
        target = self.target()
        if target is not None:
            kind = _parts(target)[1]
            about = Target("failure", target.name, target.network)
            self.main_screen.navigation.go(
                ViewPlace("calls" if kind else "peek", about), inside=True
            )

    def do_open(self, word: str) -> None:
        """Open the calls instead of a detail sheet."""
        if word in ("describe", "yaml"):
            self.do_enter()
        else:
            super().do_open(word)
