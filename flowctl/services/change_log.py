"""The change log: every change that a person makes.

Others can read the changes, and most can be undone.

A service passes its change as a function, with the objects that it changes. The change and its
entry are one transaction.

An `Entry` (`model/cluster/journal.py`) has the differences from which `networks/undo.py` reverts
the change. Writing an entry also checks locks: the store refuses it if another person has locked
one of its `objects`. Daemons have no `control.author`, and most of their changes have no entry.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.model.addresses import network_of
from flowctl.model.cluster.journal import DesiredState, Difference, Entry, Shift, Trash
from flowctl.model.ids import new_id
from flowctl.recipe.changes.change_text import describe_change, renamed_text
from flowctl.recipe.changes.diff import Changes, diff_renamed, differences
from flowctl.services.control import Control
from flowctl.services.object_names import scope


def record_network_change[T](
    control: Control,
    network: str,
    action: str,
    command: str,
    act: Callable[[], T],
    *,
    changes: Changes | Sequence[str],
    restarted: str = "",
    everything: bool = False,
) -> T:
    """Change a network by `act`, which only writes to the state and may be called more than once.

    `changes` are those that `act` makes to the recipe, or the names of the processors whose
    requested status or gate it changes; with `everything` also their code or locks. If nothing
    changed there is no entry, unless `act` replaces workers: those of the processor `restarted`,
    and those whose code was edited.

    Raises:
        Refused: another person locked an object that `act` changes.
    """
    if control.author is None:
        return act()
    journal, checkout = control.store.journal, control.author.checkout
    recipe = changes if isinstance(changes, Changes) else None
    names = _with_settings(changes) if isinstance(changes, Changes) else changes
    recipe_changes = recipe.changes if recipe else ()
    edited = (change.name for change in recipe_changes if change.edited)
    replaced = list(dict.fromkeys(filter(None, (*edited, restarted))))
    everything = everything or any(
        change.action == "remove" and change.kind in {"network", "processor"}
        for change in recipe_changes
    )

    def settings() -> DesiredState | None:
        if names or everything:
            return journal.settings(network, names, everything=everything)
        return None

    def work() -> tuple[T, Entry | None]:
        before = settings()
        value = act()
        after = settings()
        changed = differences(recipe, before, after)
        if not changed and not replaced:
            return value, None
        entry = entry_of(control, action, command, network, changed)
        served = (f"processor/{name}" for name in replaced)
        objects = tuple(dict.fromkeys((*entry.objects, *served)))
        result = entry.result or f"new workers for processor {first_of(replaced)}"
        return value, replace(entry, objects=objects, result=result, checkout=checkout)

    return journal.keep(work)


def on_renamed(control: Control, command: str, act: Callable[[], None], changes: Changes) -> None:
    """Rename processors of a network and make other changes of its recipe by `act`, as one change.

    Raises:
        Refused: another person locked an object that `act` changes.
    """
    journal = control.store.journal
    network = changes.network

    def work() -> tuple[None, Entry | None]:
        before = journal.desired_state(network)
        act()
        after = journal.desired_state(network)
        if control.author is None or before is None or after is None:
            return None, None
        recipe_changes = diff_renamed(before.spec, after.spec, changes.names)
        entry = entry_of(
            control, "apply", command, network, differences(recipe_changes, before, after)
        )
        return None, replace(entry, result=described_changes(changes))

    journal.keep(work)


def described_changes(changes: Changes) -> str:
    """Return a short description of changes with new names of processors."""
    others = describe_change(differences(replace(changes, names={})))
    return "; ".join(filter(None, (renamed_text(changes.names), others)))


def _with_settings(changes: Changes) -> list[str]:
    """Return the processors whose requested status, gate or code changes with their recipe."""
    return [
        change.name
        for change in changes.of("processor")
        if change.action != "update" or {"enabled", "type"}.intersection(change.fields)
    ]


def on_agent[T](control: Control, name: str, action: str, command: str, act: Callable[[], T]) -> T:
    """Change the requested status of an agent by `act`."""
    if control.author is None:
        return act()

    def requested_status() -> str:
        return str(control.store.fleet.agent(name).requested_status)

    def work() -> tuple[T, Entry | None]:
        before = requested_status()
        value = act()
        changed = Difference(kind="serving", name=name, before=before, after=requested_status())
        if changed.before == changed.after:
            return value, None
        return value, entry_of(control, action, command, "", (changed,))

    return control.store.journal.keep(work)


def note(
    control: Control,
    action: str,
    command: str,
    objects: tuple[str, ...],
    result: str,
    *,
    network: str = "",
) -> int:
    """Record a change that cannot be undone.

    Returns the number of the entry, or 0 without an author.

    Without a `network`, it is that of the settings. A change that takes long is recorded first,
    without a result.
    """
    if control.author is None:
        return 0
    is_shared = any(name.partition("/")[0] in _SHARED for name in objects)
    network = "" if is_shared else network or control.settings.network
    entry = entry_of(control, action, command, network)
    return control.store.journal.add(replace(entry, objects=objects, result=result))


def check_locks(control: Control, objects: Iterable[str], network: str = "") -> None:
    """Refuse a change before it begins if another person locked one of its objects.

    These are queues (`queue/NAME`), and processors of `network` (`processor/NAME`).

    Raises:
        Refused: the message contains the locks.
    """
    if control.author is not None:
        entry = entry_of(control, "", "", network)
        control.store.journal.check_locks(replace(entry, objects=tuple(objects)))


def begin(
    control: Control, action: str, command: str, shift: Shift, trash: Trash | None = None
) -> int:
    """Record a move of messages before it starts, and return the number of the entry."""
    objects = tuple(f"queue/{name}" for name in (shift.source, shift.target))
    entry = entry_of(control, action, command, network_of(shift.source))
    return control.store.journal.add(
        replace(entry, objects=objects[: 1 if trash else 2], shift=shift), trash
    )


def entry_of(
    control: Control,
    action: str,
    command: str,
    network: str,
    changed: tuple[Difference, ...] = (),
) -> Entry:
    """Return an entry for a change that is made now."""
    author = control.author
    return Entry(
        at=control.clock.now(),
        who=control.who,
        interface=author.interface if author else "",
        command=(author.command if author else "") or command,
        batch=(author.batch if author else "") or new_id(),
        action=action,
        network=network,
        objects=tuple(
            dict.fromkeys(
                change.name  # such as `processor/price`
                if change.kind == "lock"
                else f"{_KINDS.get(change.kind, change.kind)}/{change.name}"
                for change in changed
            )
        ),
        result=describe_change(changed),
        differences=changed,
        comment=author.comment if author else "",
    )


def reversal_command(action: str, number: int) -> str:
    """Return the words of the command that undoes or redoes a change, such as `undo 12`."""
    return f"{action} {number}"


def names_its_target(entry: Entry) -> bool:
    """Return whether the command of a change had the full name of its network, or an ID to reverse.

    An entry does not store whether an environment was selected; only its command line shows that.
    """
    has_id = bool(entry.undoes) and reversal_command(entry.action, entry.undoes) in entry.command
    return has_id or entry.network in entry.command


_SHARED = frozenset(
    {"user", "token", "secret-key", "agent", "host", "scheduler", "alerts", "library"}
)
"""Kinds of objects that belong to no network.

Entries about them are hidden from users who are limited to one.
"""
_KINDS = {
    "requested": "processor",
    "gate": "processor",
    "pause": "socket",
    "serving": "agent",
    "code": "task",
}


def history(
    control: Control, network: str = "", *, who: str = "", before: int = 0, limit: int = 50
) -> list[Entry]:
    """Return the newest changes first."""
    return control.store.journal.entries(
        network=scope(control, network), who=who, before=before, limit=limit
    )


def pages(
    control: Control, network: str = "", *, who: str = "", rows: int = 500
) -> Iterator[list[Entry]]:
    """Yield all changes, newest first, in pages of `rows`."""
    before = 0
    while page := history(control, network, who=who, before=before, limit=rows):
        yield page
        before = page[-1].id


def find(control: Control, number: int) -> Entry:
    """Return the change with this number.

    Raises:
        NotFound: there is none.
    """
    return control.store.journal.entry(number)
