"""The actions that change no objects, for all views, lists and texts. `does` is `method` or `method:argument`."""

from __future__ import annotations

from flowctl.services.editing.editing import KINDS
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.targets import Target

EVERYWHERE = (
    Action("prompt.command", (":",), "enter a command", Group.GLOBAL, does="do_prompt"),
    Action("prompt.palette", (";", "ctrl+p"), "search all actions and views", Group.GLOBAL, does="do_palette"),
    Action("actions", (), "list the actions of the selected object", Group.GLOBAL, does="do_actions"),
    Action("prompt.filter", ("/",), "filter the list or search the text", Group.FILTER, does="do_search"),
    Action("help", ("?", "f1"), "show the keys of this view", Group.GLOBAL, does="do_help"),
    Action("back", ("escape",), "cancel or clear; otherwise leave the view like q", Group.GLOBAL, does="do_escape"),
    Action("quit", ("q",), "leave the view; in the first view, quit", Group.GLOBAL, does="do_quit"),
    Action("view.back", ("[",), "previous view in the history", Group.GLOBAL, does="do_history:-1"),
    Action("view.forward", ("]",), "next view in the history", Group.GLOBAL, does="do_history:1"),
    Action("view.last", ("`",), "switch between the last two views", Group.GLOBAL, does="do_last"),
    Action("context", ("@",), "choose the cluster and the network", Group.GLOBAL, does="do_context"),
    Action("copy.command", ("Y",), "copy the equivalent flowctl command", Group.GLOBAL, does="do_copy_command"),
    Action("export", (), "export the view to a file", Group.GLOBAL, does="do_export"),
    Action("full", ("f",), "full screen: hide the bars", Group.GLOBAL, does="do_full"),
    Action("beside", ("|",), "split view: details, logs or charts of the selection", Group.GLOBAL, does="do_beside"),
    Action("beside.close", ("\\",), "close the split view", Group.GLOBAL, does="do_close_beside"),
    Action("beside.down", (".",), "scroll the split view down", Group.GLOBAL, does="do_scroll_beside:0.5"),
    Action("beside.up", (",",), "scroll the split view up", Group.GLOBAL, does="do_scroll_beside:-0.5"),
    Action("refresh", ("r", "ctrl+r"), "refresh now", Group.GLOBAL, does="do_refresh"),
    Action("messages", ("H",), "past messages with their times and commands", Group.GLOBAL, does="do_messages"),
    Action("menu", ("0",), "menu: views, recipes, dead letters, themes, help", Group.VIEWS, does="do_menu"),
    Action("undo", ("z",), "undo the last change", Group.GLOBAL, does="do_undo"),
    Action("redo", ("Z",), "redo the last undone change", Group.GLOBAL, does="do_redo"),
)  # fmt: skip

LIMITED = frozenset({"network", "processor", "socket", "plug", "worker", "deployment"})
"""Kinds of objects for which a bottleneck can be shown."""


def moves(scope: str, group: Group, first: str, last: str) -> tuple[Action, ...]:
    """Return the actions that move the cursor, or scroll."""
    page_down = ("pagedown", "space", "ctrl+f") if scope == "text" else ("pagedown", "ctrl+f")
    return (
        Action(f"{scope}.down", ("j", "down"), "down", group, scope, does="do_move:1"),
        Action(f"{scope}.up", ("k", "up"), "up", group, scope, does="do_move:-1"),
        Action(f"{scope}.page-down", page_down, "a page down", group, scope, does="do_page:1"),
        Action(f"{scope}.page-up", ("pageup",), "a page up", group, scope, does="do_page:-1"),
        Action(f"{scope}.half-down", (")", "ctrl+d"), "half a page down", group, scope, does="do_page:0.5"),
        Action(f"{scope}.half-up", ("(", "ctrl+u"), "half a page up", group, scope, does="do_page:-0.5"),
        Action(f"{scope}.top", ("g", "home"), first, group, scope, does="do_edge:-1"),
        Action(f"{scope}.bottom", ("G", "end"), last, group, scope, does="do_edge:1"),
    )  # fmt: skip


LISTS = (
    *moves("list", Group.MOVE, "first row", "last row"),
    Action("list.sort-next", (">",), "sort by the next column", Group.FILTER, "list", does="do_sort:1"),
    Action("list.sort-last", ("<",), "sort by the previous column", Group.FILTER, "list", does="do_sort:-1"),
    Action("list.reverse", ("o",), "reverse the order", Group.FILTER, "list", does="do_reverse"),
    Action("list.wide", ("w",), "show all columns", Group.FILTER, "list", does="do_wide"),
    Action("list.faults", ("F",), "show only objects with problems", Group.FILTER, "list", does="do_faults"),
    Action("list.next-fault", ("n",), "next problem", Group.MOVE, "list", does="do_fault:1"),
    Action("list.last-fault", ("N",), "previous problem", Group.MOVE, "list", does="do_fault:-1"),
    Action("list.limit", ("b",), "bottleneck: show what limits the network", Group.LOOK, "list", LIMITED, does="do_limit"),
    Action("mark.one", ("space",), "mark the row and move down", Group.MARK, "list", does="do_mark"),
    Action("mark.range", ("V",), "mark all rows from the last mark to here", Group.MARK, "list", does="do_mark_range"),
    Action("mark.all", ("*",), "mark all rows that match the filter", Group.MARK, "list", does="do_mark_all"),
    Action("mark.none", ("U",), "unmark all", Group.MARK, "list", does="do_unmark"),
)  # fmt: skip

_LOGGED = frozenset({"network", "processor", "socket", "worker", "agent", "node", "deployment"})


def _has_failed(target: Target) -> bool:
    """Return whether a row has dead letters or recent failures: only then the key is worth a hint."""
    return bool(target.document.get("dead") or target.document.get("failures"))


OBJECTS = (
    Action("look.open", ("enter",), "open", Group.LOOK, "object", does="do_enter"),
    Action("look.describe", ("d",), "describe: show all details", Group.LOOK, "object", does="do_open:describe"),
    Action("look.yaml", ("y",), "show as YAML", Group.LOOK, "object", does="do_open:yaml"),
    Action("look.logs", ("l",), "logs", Group.LOOK, "object", _LOGGED, does="do_open:logs"),
    Action("look.failures", ("m",), "messages that failed: failed calls and dead letters", Group.LOOK, "object", frozenset({"network", "processor"}), does="do_open:errors", when=_has_failed),
    Action("look.edit", ("e",), "edit as text; shows the plan before applying it", Group.LOOK, "object", frozenset(KINDS), does="do_edit_object"),
    Action("copy.name", ("c",), "copy the name", Group.LOOK, "pick", does="do_copy_name"),
)  # fmt: skip

TEXTS = (
    *moves("text", Group.TEXT, "beginning of the text", "end of the text"),
    Action("text.left", ("left",), "scroll left", Group.TEXT, "text", does="do_shift:-8"),
    Action("text.right", ("right",), "scroll right", Group.TEXT, "text", does="do_shift:8"),
    Action("text.next", ("n",), "next match", Group.TEXT, "text", does="do_find:1"),
    Action("text.last", ("N",), "previous match", Group.TEXT, "text", does="do_find:-1"),
    Action("text.wrap", ("w",), "wrap long lines", Group.TEXT, "text", does="do_wrap"),
    Action("text.only", ("&",), "show only matching lines", Group.TEXT, "text", does="do_only_matches"),
    Action("text.copy", ("c",), "copy the whole text", Group.TEXT, "text", does="do_copy_text"),
    Action("text.save", ("W",), "save the text to a file", Group.TEXT, "text", does="do_save_text"),
)  # fmt: skip
