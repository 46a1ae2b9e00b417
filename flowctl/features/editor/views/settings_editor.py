"""Change the settings of a `Draft` in forms: those of the network, and of everything in it.

`rules/form.py` generates the fields of each form.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path as Folder

from msgspec import UNSET

from flowctl.errors import FlowError, RecipeError, Refused
from flowctl.features.editor.rules.form import Field, Setting
from flowctl.features.editor.rules.form_document import Path
from flowctl.features.editor.views.form import Form
from flowctl.features.editor.views.network_editor import DELETIONS, NetworkEditor
from flowctl.features.graph.drawing.cursor import Item
from flowctl.model.networks.flow import NetworkSpec, Source, SourceKind
from flowctl.services.daemons.host_limits import usable_cores
from flowctl.tui.commands.editing import open_editor
from flowctl.tui.core.confirmation import sentence
from flowctl.tui.core.screen_protocols import PartScreen
from flowctl.tui.widgets.code_panel import Page
lazy from flowctl.features.editor.rules import form


class SettingsEditor:
    """Opens forms with the settings of the draft in the graph."""

    def __init__(self, screen: PartScreen, network_editor: NetworkEditor) -> None:
        self._screen = screen
        self._network_editor = network_editor

    def do_settings(self) -> None:
        """Open the form of the selected object, or of the network if nothing is selected."""
        self._network_editor.attempt(self._open)

    def _open(self) -> None:
        target = self._network_editor.view.target()
        network = self._network_editor.network
        if not network:
            raise Refused("there is no network yet", remedy="A adds a first processor")
        self.show(network, form.path_of(target.kind, target.name) if target else ())

    def show(self, network: str, path: Path, start: Setting | None = None) -> None:
        """Open a form; `start` begins a new object.

        Raises:
            Refused: the draft does not contain the object.
        """
        shown = DraftSettings(self._screen, self._network_editor, network)
        if start is not None:
            shown.apply(start)
        if not shown.fields(path):
            raise Refused(f"the draft does not contain {form.object_at(path)[1]}")
        self._screen.open_panel(Form(shown, path))


class DraftSettings:
    """The settings of a draft, as a form shows and changes them.

    A setting that needs others, such as the URL of a repository without a module, waits here for
    them.
    """

    def __init__(self, screen: PartScreen, editor: NetworkEditor, network: str) -> None:
        self._cockpit = screen.cockpit
        self._editor = editor
        self._network = network
        self._screen = screen
        self.show = screen.open_panel
        self._waiting: tuple[Setting, ...] = ()
        self.problem = ""
        self._read: tuple[NetworkSpec, object, Sequence[Field]] | None = None
        """The last fields, and what they were read from."""

    @property
    def _spec(self) -> NetworkSpec:
        return self._editor.draft_of(self._network).spec

    def title(self, path: Path) -> str:
        """Return the object of a form, and the keys within it."""
        kind, name, rest = form.object_at(path)
        noun = self._screen.words.of(kind)
        return " > ".join((f"Settings of {noun} {name or self._network}", *rest))

    def fields(self, path: Path) -> Sequence[Field]:
        """Return the fields of a form, with the settings that wait.

        They are cached, since each painting needs them several times.
        """
        spec = self._spec
        pending = (path, self._waiting)
        if self._read is None or self._read[0] is not spec or self._read[1] != pending:
            self._read = spec, pending, form.fields(spec, path, self._waiting)
        return self._read[2]

    def write(self, title: str, text: str, done: Callable[[str], None]) -> None:
        """Open a text in the editor."""
        suffix = ".py" if title.endswith("code") else ".txt"
        # `done` opens the form again, so it is also called if the edit is discarded.
        open_editor(self._screen, Page(title, text, done, suffix, discarded=lambda: done(text)))

    def reason(self, error: FlowError) -> str:
        """Return why a text is invalid; the field shows where."""
        if not isinstance(error, RecipeError):
            return sentence(error)
        return "; ".join(str(replace(problem, path="")) for problem in error.problems)

    def change(self, path: Path, field: Field, text: str) -> Path:
        """Set a field; return the path of the form that shows it, or that of a new object."""
        before = self._spec
        setting = form.set_text(before, path, field, text, self._waiting)
        kind, name, rest = form.object_at(setting.path)
        is_deleted = setting.value is UNSET and not rest and bool(form.fields(before, setting.path))
        if is_deleted and kind in DELETIONS:
            self._editor.edit(self._network, f"delete {name}", DELETIONS[kind](name))
            return path
        self.apply(setting)
        if field.is_new and setting.value == {}:
            path = setting.path
        new_path = form.follow_path(path, before, self._spec)
        if new_path != path:
            self._editor.view.draft_changed(Item(new_path[1], is_edge=True))
        return new_path

    def apply(self, setting: Setting) -> None:
        """Put a setting into the draft, or keep it until those that it needs are set.

        Raises:
            RecipeError: its value is invalid.
        """
        settings = (*self._waiting, setting)
        kind, name, rest = form.object_at(settings[0].path)
        description = f"set {'.'.join(rest)} of {name or self._network}"
        if not rest:
            description = f"{'delete' if settings[0].value is UNSET else 'add'} {kind} {name}"
        item = Item(name) if kind == "processor" and not rest else None

        try:
            self._editor.edit(
                self._network, description, partial(self._apply_settings, settings), item
            )
        except RecipeError as error:
            if form.is_about(error, setting):
                raise
            problem = error.problems[0]
            owner = ".".join(setting.path[:2])
            place = problem.path.removeprefix(owner).lstrip(".")
            self._waiting = settings
            self.problem = str(replace(problem, path=place))
            return

        # A new object without settings may be left out of the recipe; it waits for its first one.
        is_missing = setting.value == {} and not form.fields(self._spec, setting.path)
        self._waiting = settings if is_missing else ()
        self.problem = f"{setting.path[-1]} has no settings" if is_missing else ""

    def _apply_settings(self, settings: Sequence[Setting], present: NetworkSpec) -> NetworkSpec:
        """Return the network after settings; remote users must not use files of this machine."""
        folder = "" if self._cockpit.is_remote else str(Folder.cwd())
        changed = form.with_settings(
            present, settings, folder=folder, auto_concurrency=usable_cores()
        )
        if _folders(changed) - _folders(present):
            self._cockpit.refuse_remote("files of this machine")
        return changed


def _folders(spec: NetworkSpec) -> set[Source]:
    """Return the sources of code in folders."""
    sources = (processor.source for processor in spec.processors)
    return {source for source in sources if source.kind is SourceKind.PATH}
