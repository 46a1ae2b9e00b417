"""Builds the registry: the actions of all views, lists, texts and drafts, and of single views.

The arguments of an `Action` are its ID, its default keys, its description, its section of the help,
its scope, and the kinds of objects that it applies to. Users name the IDs in `keymap.toml`. Each
view adds its own actions with its method `actions`.
"""

from flowctl.features.editor.views.add_menu import AddMenu
from flowctl.features.editor.views.code_editor import KINDS, CodeEditor
from flowctl.features.editor.views.draft_copies import DraftCopies
from flowctl.features.editor.views.library_saving import LibrarySaving
from flowctl.features.editor.views.message_sender import MessageSender
from flowctl.features.editor.views.network_editor import NetworkEditor
from flowctl.features.editor.views.plug_menu import PlugMenu
from flowctl.features.editor.views.settings_editor import SettingsEditor
from flowctl.features.editor.views.trial_runner import TrialRunner
from flowctl.features.graph.views.drafted_view import DraftedView
from flowctl.features.graph.views.graph import Graph
from flowctl.features.monitoring.views.bottlenecks import bottleneck_action
from flowctl.tui.commands.command_line import CommandLine
from flowctl.tui.commands.helping import TABS
from flowctl.tui.commands.navigation import Navigation
from flowctl.tui.commands.operations import CHANGES
from flowctl.tui.commands.split_view import SplitView
from flowctl.tui.core import dashboard
from flowctl.tui.core.actions import Action, Binder, Group, Registry, on
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.textview import SearchableView
from flowctl.tui.core.view import View, look, moves, opens, switch
from flowctl.tui.core.view_tabs import ViewTab
from flowctl.tui.main_screen import MainScreen
from flowctl.tui.views import schedules, versions
from flowctl.tui.views.all_views import VIEW_TABS

_commands = Binder(CommandLine, Group.GLOBAL)
_navigation = Binder(Navigation, Group.GLOBAL)
_split = Binder(SplitView, Group.GLOBAL)
_view = Binder(View, Group.GLOBAL)

EVERYWHERE = (
    _commands("prompt.command", ":", "enter a command", CommandLine.do_prompt),
    _commands("prompt.palette", "; ctrl+p", "search all actions and views", CommandLine.do_palette),
    _commands("actions", "", "list the actions of the selected object", CommandLine.do_actions),
    Action(
        "prompt.filter",
        ("/",),
        "filter the list or search the text",
        Group.FILTER,
        handler=on(Navigation, Navigation.do_search),
    ),
    _navigation("help", "? f1", "show the keys of this view", Navigation.do_help),
    _navigation("back", "escape", "cancel or clear; otherwise go back", Navigation.do_escape),
    _navigation("quit", "q", "leave the view; in the first view, quit", Navigation.do_quit),
    _navigation("view.back", "[", "previous view in the history", lambda part: part.do_history(-1)),
    _navigation("view.forward", "]", "next view in the history", lambda part: part.do_history(1)),
    _navigation("view.last", "`", "switch between the last two views", Navigation.do_last),
    _commands("context", "@", "choose the cluster and the network", CommandLine.do_context),
    _navigation(
        "copy.command", "Y", "copy the equivalent flowctl command", Navigation.do_copy_command
    ),
    _commands("export", "", "export the view to a file", CommandLine.do_export),
    Action(
        "full",
        ("f",),
        "full screen: hide the bars",
        Group.GLOBAL,
        handler=on(MainScreen, MainScreen.do_full),
    ),
    _split(
        "beside", "|", "split view: details, logs or charts of the selection", SplitView.do_beside
    ),
    _split("beside.close", "\\", "close the split view", SplitView.do_close_beside),
    _split(
        "beside.down", ".", "scroll the split view down", lambda split: split.do_scroll_beside(0.5)
    ),
    _split(
        "beside.up", ",", "scroll the split view up", lambda split: split.do_scroll_beside(-0.5)
    ),
    _view("refresh", "r ctrl+r", "refresh now", lambda view: view.do_refresh()),
    _navigation(
        "messages", "H", "past messages with their times and commands", Navigation.do_messages
    ),
    Action(
        "menu",
        ("0",),
        "menu: views, recipes, dead letters, themes, help",
        Group.VIEWS,
        handler=on(CommandLine, CommandLine.do_menu),
    ),
    _view("undo", "z", "undo the last change", lambda view: view.do_undo()),
    _view("redo", "Z", "redo the last undone change", lambda view: view.do_redo()),
)

_filter = Binder(ListView, Group.FILTER, "list")
_move = Binder(ListView, Group.MOVE, "list")
_mark = Binder(ListView, Group.MARK, "list")
_tab = Binder(View, Group.VIEWS, "tabs", switches_view=True)

LISTS = (
    *moves("list", Group.MOVE, "first row", "last row"),
    _tab(
        "tab.right",
        "right",
        "next tab in the title of the list",
        lambda view: view.do_next_view_tab(1),
    ),
    _tab("tab.left", "left", "previous tab", lambda view: view.do_next_view_tab(-1)),
    _filter("list.sort-next", ">", "sort by the next column", lambda view: view.do_sort(1)),
    _filter("list.sort-last", "<", "sort by the previous column", lambda view: view.do_sort(-1)),
    _filter("list.reverse", "o", "reverse the order", lambda view: view.do_reverse()),
    _filter("list.wide", "w", "show all columns", lambda view: view.do_wide()),
    _filter("list.faults", "F", "show only objects with problems", lambda view: view.do_faults()),
    _move("list.next-fault", "n", "next problem", lambda view: view.do_fault(1)),
    _move("list.last-fault", "N", "previous problem", lambda view: view.do_fault(-1)),
    bottleneck_action("list"),
    _mark("mark.one", "space", "mark the row and move down", lambda view: view.grid.mark()),
    _mark(
        "mark.range",
        "V",
        "mark all rows from the last mark to here",
        lambda view: view.grid.mark_range(),
    ),
    _mark("mark.all", "*", "mark all rows that match the filter", lambda view: view.do_mark_all()),
    _mark("mark.none", "U", "unmark all", lambda view: view.grid.unmark()),
)

_LOGGED = frozenset({"network", "processor", "socket", "worker", "agent", "node", "deployment"})


OBJECTS = (
    Action(
        "look.open",
        ("enter",),
        "open",
        Group.LOOK,
        "object",
        handler=on(View, lambda view: view.do_enter()),
    ),
    look("describe", "d", "describe: show all details"),
    look("yaml", "y", "show as YAML"),
    look("logs", "l", "logs", _LOGGED),
    Action(
        "look.failures",
        ("m",),
        "messages that failed: failed calls and dead letters",
        Group.LOOK,
        "object",
        frozenset({"network", "processor", "socket"}),
        handler=opens("errors"),
        when=lambda target: target.is_failing,
    ),
    Action(
        "look.edit",
        ("e",),
        "edit the code or recipe; shows the changes before applying them",
        Group.LOOK,
        "object",
        KINDS,
        handler=on(CodeEditor, CodeEditor.do_edit),
    ),
    look("source", "", "source: commits and tags of its git repository", frozenset({"processor"})),
    Action(
        "copy.name",
        ("c",),
        "copy the name",
        Group.LOOK,
        "pick",
        handler=on(Navigation, Navigation.do_copy_name),
    ),
)

_text = Binder(SearchableView, Group.TEXT, "text")

TEXTS = (
    *moves("text", Group.TEXT, "beginning of the text", "end of the text"),
    _text("text.left", "left", "scroll left", lambda view: view.do_shift(-8)),
    _text("text.right", "right", "scroll right", lambda view: view.do_shift(8)),
    _text("text.next", "n", "next match", lambda view: view.do_find(1)),
    _text("text.last", "N", "previous match", lambda view: view.do_find(-1)),
    _text("text.wrap", "w", "wrap long lines", lambda view: view.do_wrap()),
    _text("text.only", "&", "show only matching lines", lambda view: view.do_only_matches()),
    _text("text.copy", "c", "copy the whole text", lambda view: view.do_copy_text()),
    _text("text.save", "W", "save the text to a file", lambda view: view.do_save_text()),
)

_ANY = frozenset({"", "network", "processor", "socket", "plug"})
"""Everything in a graph, and an empty one."""
_CARDS = frozenset({"processor", "socket"})
_PROCESSOR = frozenset({"processor"})

_draft = Binder(NetworkEditor, Group.GRAPH, "draft")
_edit = Binder(NetworkEditor, Group.CHANGE, "draft")

DRAFTING = (
    Action(
        "draft.add",
        ("A",),
        "add a processor, or an entry of the library, to a draft",
        Group.CHANGE,
        "graph",
        _ANY,
        handler=on(AddMenu, AddMenu.do_add_processor),
    ),
    Action(
        "draft.connect",
        ("C",),
        "connect a socket to another one, in a draft",
        Group.CHANGE,
        "graph",
        _CARDS,
        handler=on(PlugMenu, PlugMenu.do_connect),
    ),
    Action(
        "library.save",
        ("L",),
        "save the processor, or the marked ones, to the library",
        Group.GRAPH,
        "graph",
        _PROCESSOR,
        handler=on(LibrarySaving, LibrarySaving.do_save_to_library),
    ),
    Action(
        "draft.begin",
        ("E",),
        "begin a draft; in one, list its changes",
        Group.GRAPH,
        "graph",
        handler=on(NetworkEditor, NetworkEditor.do_draft),
    ),
    Action(
        "graph.try",
        ("t",),
        "try: run a socket on this machine with a test message",
        Group.GRAPH,
        "graph",
        _CARDS,
        handler=on(TrialRunner, TrialRunner.do_try),
    ),
    Action(
        "socket.send",
        ("J",),
        "send a message (JSON) to the socket",
        Group.GRAPH,
        "graph",
        _CARDS,
        handler=on(MessageSender, MessageSender.do_send),
    ),
    _draft(
        "draft.apply",
        "enter",
        "apply the draft as one change; shows the changes first",
        NetworkEditor.do_apply_draft,
    ),
    _draft("draft.back", "u", "undo the last edit of the draft", NetworkEditor.do_step_back),
    Action(
        "draft.code",
        ("e",),
        "edit the code, and choose its sockets",
        Group.GRAPH,
        "draft",
        _CARDS,
        handler=on(CodeEditor, CodeEditor.do_edit_drafted),
    ),
    _draft("draft.save", "W", "save the draft as a recipe", NetworkEditor.do_save_draft),
    Action(
        "draft.settings",
        ("S",),
        "set options in a form; press again for the network",
        Group.CHANGE,
        "draft",
        _ANY,
        handler=on(SettingsEditor, SettingsEditor.do_settings),
    ),
    _edit(
        "draft.more",
        "+",
        "raise the concurrency by 1 in the draft",
        lambda editor: editor.do_scale_drafted(1),
        _PROCESSOR,
    ),
    _edit(
        "draft.less",
        "-",
        "lower the concurrency by 1 in the draft",
        lambda editor: editor.do_scale_drafted(-1),
        _PROCESSOR,
    ),
    _edit(
        "draft.rename",
        "M",
        "move a processor, or a socket that the draft adds, to a new name",
        NetworkEditor.do_rename,
        _CARDS,
    ),
    Action(
        "draft.mark",
        ("space",),
        "mark the processor, to copy, delete or save several",
        Group.MARK,
        "draft",
        _CARDS,
        handler=on(DraftedView, lambda view: view.do_mark_card()),
    ),
    Action(
        "draft.copy",
        ("B",),
        "copy processors in the draft, or to another network",
        Group.CHANGE,
        "draft",
        _ANY,
        handler=on(DraftCopies, DraftCopies.do_copy_drafted),
    ),
    _edit("draft.delete", "D", "delete in the draft", NetworkEditor.do_delete_drafted),
)
"""Nothing changes in the network before the draft is applied."""

CHOOSING = (
    Action(
        "library.insert",
        ("enter",),
        "add the entry to a draft of the network",
        Group.LOOK,
        "library",
        handler=on(AddMenu, AddMenu.do_insert),
    ),
    Action(
        "source.run",
        ("enter",),
        "run this commit; shows the changes first",
        Group.LOOK,
        "source",
        handler=on(CodeEditor, CodeEditor.do_run_commit),
    ),
)


def _keys_of(tab: ViewTab) -> tuple[str, ...]:
    """Return the keys that open a tab: the number of its view in the header, then its own key."""
    number = str(TABS.index(tab.name) + 1) if tab.name in TABS else ""
    return tuple(key for key in (number, tab.key) if key)


def registry() -> Registry:
    """Return all built-in actions, in the order in which help and palette list them."""
    actions = Registry()
    actions.add(*EVERYWHERE, *LISTS, *OBJECTS, *TEXTS, *dashboard.ACTIONS, *CHANGES, *CHOOSING)
    actions.add(*schedules.CHANGES, *versions.CHANGES)

    for tab in VIEW_TABS:
        if (keys := _keys_of(tab)) or tab.name == "alerts":
            actions.add(switch(tab.name, keys, tab.summary))

    for widget in dict.fromkeys(tab.widget for tab in VIEW_TABS):
        actions.add(*widget.actions())
        if widget is Graph:
            actions.add(*DRAFTING)

    return actions
