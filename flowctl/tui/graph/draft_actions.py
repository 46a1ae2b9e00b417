"""The actions that edit and try the draft of a network in its graph; nothing changes in the network before Enter."""

from __future__ import annotations

from flowctl.tui.core.actions import Action, Group

_ANY = frozenset({"", "network", "processor", "socket", "plug"})
"""Everything in a graph, and an empty one."""
_CARDS = frozenset({"processor", "socket"})
_PROCESSOR = frozenset({"processor"})

DRAFTING = (
    Action("draft.add", ("A",), "add a processor, or an entry of the library, to a draft", Group.CHANGE, "graph", _ANY, does="do_add_processor"),
    Action("draft.connect", ("C",), "connect a socket to another one, in a draft", Group.CHANGE, "graph", _CARDS, does="do_connect"),
    Action("library.save", ("X",), "save the processor, or the marked ones, to the library", Group.CHANGE, "graph", _PROCESSOR, does="do_save_to_library"),
    Action("draft.begin", ("E",), "begin a draft; in one, list its changes", Group.GRAPH, "graph", does="do_draft"),
    Action("graph.try", ("t",), "try: run a socket on this machine with a test message", Group.GRAPH, "graph", _CARDS, does="do_try"),
    Action("socket.send", ("J",), "send a message (JSON) to the socket", Group.GRAPH, "graph", _CARDS, does="do_send"),
    Action("draft.apply", ("enter",), "apply the draft as one change", Group.GRAPH, "draft", does="do_apply_draft"),
    Action("draft.back", ("u",), "undo the last edit of the draft", Group.GRAPH, "draft", does="do_step_back"),
    Action("draft.code", ("e",), "edit the code, and choose its sockets", Group.GRAPH, "draft", _CARDS, does="do_edit_code"),
    Action("draft.save", ("W",), "save the draft as a recipe", Group.GRAPH, "draft", does="do_save_draft"),
    Action("draft.settings", ("S",), "change settings in a form; press again for the network", Group.CHANGE, "draft", _ANY, does="do_settings"),
    Action("draft.more", ("+",), "raise the concurrency by 1 in the draft", Group.CHANGE, "draft", _PROCESSOR, does="do_scale_drafted:1"),
    Action("draft.less", ("-",), "lower the concurrency by 1 in the draft", Group.CHANGE, "draft", _PROCESSOR, does="do_scale_drafted:-1"),
    Action("draft.rename", ("M",), "rename a processor, or a socket that the draft adds", Group.CHANGE, "draft", _CARDS, does="do_rename"),
    Action("draft.mark", ("space",), "mark the processor, to copy, delete or save several", Group.MARK, "draft", _CARDS, does="do_mark_card"),
    Action("draft.copy", ("B",), "copy processors in the draft, or to another network", Group.CHANGE, "draft", _ANY, does="do_copy_drafted"),
    Action("draft.delete", ("D",), "delete in the draft", Group.CHANGE, "draft", does="do_delete_drafted"),
)  # fmt: skip
