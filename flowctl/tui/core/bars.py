"""The bottom line with the keys for the selection, and the latest message above it. Pure.

The line has hints such as `l logs`. While something is not applied yet, highlighted texts about
that (`chips`) replace the hints.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from flowctl.model.addresses import QueueName, is_dead
from flowctl.output.render.basics.boxes import fit
from flowctl.output.render.basics.lines import Line, Span, cut_off, line, wrap_words
from flowctl.output.render.basics.text_width import size
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.keymap import Keymap
from flowctl.tui.core.messages import Notice
from flowctl.tui.core.targets import Target

STAYS = 8.0
"""Seconds for which a message is shown."""
_MESSAGE_ROWS = 4
_MARKS = {Tone.GOOD: "✓ ", Tone.WARN: "▲ ", Tone.BAD: "✗ "}


def recent(notices: Sequence[Notice], now: datetime) -> Notice | None:
    """Return the newest message if it is still to be shown."""
    if notices and (now - notices[-1].at).total_seconds() < STAYS:
        return notices[-1]
    return None


def message_lines(notice: Notice, width: int) -> list[Line]:
    """Return a message in lines of equal width.

    A very long one loses its middle, because the advice is at the end.
    """
    mark = _MARKS.get(notice.tone, "")
    room = max(8, width - len(mark) - 2)
    rows = wrap_words(line((" ".join(notice.text.splitlines()), notice.tone)), room)
    if len(rows) > _MESSAGE_ROWS:
        rows[1 : 2 - _MESSAGE_ROWS] = [line(("… (the whole text is in :messages)", Tone.DIM))]
    longest = min(room, max(size(row.text) for row in rows))
    return [
        line(
            (f" {' ' * len(mark) if number else mark}", notice.tone), *fit(row, longest).spans, " "
        )
        for number, row in enumerate(rows)
    ]


_HINTED = {
    "approval.approve": "approve",
    "approval.reject": "reject",
    "run.approve": "approve",
    "run.reject": "reject",
    "run.retry": "retry",
    "rollout.promote": "promote",
    "rollout.retry": "retry",
    "failure.retry": "retry",
    "call.retry": "retry",
    "message.requeue": "retry",
    "queue.requeue": "retry",
    "processor.retry": "retry",
    "version.restore": "this version",
    "library.insert": "add to the draft",
    "source.run": "run this commit",
    "look.open": "open",
    "runs.preset": "next list",
    "runs.approvals": "approvals",
    "runs.failures": "failed calls",
    "run.cancel": "cancel",
    "look.failures": "failures",
    "look.messages": "messages",
    "view.tasks": "all tasks",
    "stage.more": "scale",
    "draft.code": "edit",
    "look.edit": "edit",
    "graph.try": "try",
    "call.edit": "edit input",
    "look.trace": "timeline",
    "look.path": "on the graph",
    "logs.run": "open run",
    "logs.follow": "follow",
    "logs.level": "level",
    "logs.since": "since",
    "journal.command": "copy command",
    "past.earlier": "earlier",
    "past.later": "later",
    "past.time": "time",
    "stats.since": "range",
    "monitor.open": "open",
    "charts.pin": "pin",
    "look.logs": "logs",
    "tab.right": "next tab",
    "panel.next": "next panel",
    "draft.add": "add",
    "socket.send": "send",
    "graph.bottleneck": "bottleneck",
    "graph.past": "past",
    "graph.next": "next problem",
    "call.replay": "run it again",
    "schedule.fire": "now",
    "processor.resume": "resume",
    "agent.resume": "resume",
    "schedule.resume": "resume",
    "socket.resume": "resume",
    "look.describe": "describe",
    "look.stats": "charts",
    "prompt.filter": "filter",
    "networks.versions": "versions",
    "processors.versions": "versions",
    "processor.pause": "pause",
    "schedule.pause": "pause",
    "network.start": "all",
    "agent.drain": "drain",
    "socket.pause": "pause",
    "panel.enlarge": "enlarge",
    "text.wrap": "wrap",
    "text.copy": "copy",
    "beside": "split",
    "prompt.command": "command",
    "help": "help",
    "back": "back",
    "quit": "quit",
}
"""The actions that have a hint, the most useful first, each with a short description.

Actions that delete or stop something have none, except the cancellation of a run.
"""
_HINTED_IF_FIRST = {
    "periods.open": "open the run",
    "periods.mark": "mark",
    "periods.again": "run again",
    "trace.right": "unfold",
    "trace.slowest": "slowest",
    "list.next-fault": "next problem",
}
"""Actions that have a hint only in the views that name them in `first_hints`."""
_ALWAYS = frozenset({"help", "back", "quit"})
"""The words of the hints that are kept if room is short."""
_RUNNING = frozenset(
    {
        "library.insert",
        "source.run",
        "graph.try",
        "socket.send",
        "look.edit",
        "call.edit",
    }
)
"""Actions that run functions or lead to a change, which read-only mode refuses."""


def _is_useful(action: Action, target: Target | None) -> bool:
    if action.id == "view.tasks":
        return target is not None and target.kind == "socket"
    if target is None:
        return action.when is None and action.scope not in ("object", "pick")
    if action.id == "queue.requeue":
        return is_dead(QueueName(target.name)) or bool(target.document.get("dead"))
    return action.when is None or action.when(target)


def hints(
    actions: Sequence[Action],
    keymap: Keymap,
    target: Target | None,
    *,
    readonly: bool = False,
    first: Sequence[str] = (),
) -> list[tuple[str, str]]:
    """Return keys with short descriptions for the selection; the actions in `first` lead."""
    keymap = keymap.among(actions)
    action_by_id = {action.id: action for action in actions}
    bound: dict[str, list[Action]] = {}
    for action in actions:
        for key in keymap.of(action):
            bound.setdefault(key, []).append(action)

    labels: dict[str, str] = {}
    for action in (
        action_by_id[name] for name in dict.fromkeys([*first, *_HINTED]) if name in action_by_id
    ):
        if readonly and (action.group is Group.CHANGE or action.id in _RUNNING):
            continue
        if not (key := keymap.key_label(action)) or not _is_useful(action, target):
            continue

        keys = keymap.of(action)
        # Of the actions that share a key, only the one that the key would run gets a hint.
        if keys and keymap.find(keys[0], bound[keys[0]], target) is not action:
            continue

        if action.id == "stage.more":
            key = f"{key} {keymap.key_label(action_by_id['stage.less'])}"
        sought = action.id == "prompt.filter" and bool(
            action_by_id.keys() & {"text.next", "trace.right"}
        )
        labels[key] = "search" if sought else (_HINTED | _HINTED_IF_FIRST)[action.id]

    return list(labels.items())


def bottom(chips: Sequence[Span], keys: Sequence[tuple[str, str]], width: int) -> Line:
    """Return the bottom line: staged changes with their keys, or else the key hints."""
    if chips:
        return cut_off(Line((Span(" "), *chips)), width)
    fitting = _fitting_hints(keys, width)
    left = _hints([key for key in fitting if key[1] not in _ALWAYS])
    right = _hints([key for key in fitting if key[1] in _ALWAYS])
    return Line((Span(" "), *left, Span(" " * (width - sum(map(_room, fitting)))), *right))


def hints_within(keys: Sequence[tuple[str, str]], width: int) -> list[Span]:
    """Return the hints that there is room for, the most useful first."""
    return [*_hints(_fitting_hints(keys, width))]


def _hints(keys: Sequence[tuple[str, str]]) -> Iterator[Span]:
    for key, word in keys:
        yield from (Span(key, Tone.KEY), Span(f" {word}  ", Tone.DIM))


def _room(hint: tuple[str, str]) -> int:
    return len(hint[0]) + len(hint[1]) + 3


def _fitting_hints(keys: Sequence[tuple[str, str]], width: int) -> list[tuple[str, str]]:
    """Return the hints that fit; those for the help and for leaving are omitted last."""
    kept = list(keys)
    while len(kept) > 1 and sum(map(_room, kept)) > width:
        kept.remove(next((key for key in reversed(kept) if key[1] not in _ALWAYS), kept[-1]))
    return kept


def span_at(spans: Sequence[Span], x: int) -> tuple[int, int]:
    """Return the index of the span in a cell, and the offset within it.

    The index is -1 after the last span.
    """
    for number, span in enumerate(spans):
        if x < size(span.text):
            return number, x
        x -= size(span.text)
    return -1, 0


def key_at(spans: Sequence[Span], x: int) -> str:
    """Return the key whose hint is shown in a cell; empty if there is none.

    A hint is a key, followed by its description in a dim tone.
    """
    number, inside = span_at(spans, x)
    if number > 0 and spans[number].tone is Tone.DIM:
        number = number - 1
        inside = 0
    if number < 0 or spans[number].tone is not Tone.KEY:
        return ""
    before = spans[number].text[: inside + 1]
    keys = spans[number].text.split()
    return keys[min(before.rstrip().count(" "), len(keys) - 1)]
