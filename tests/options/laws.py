"""What must hold for the options of each command line; a law yields its violations."""

import csv
import io
import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from itertools import combinations
from typing import Any

import typer

from flowctl.base import exit_codes
from flowctl.cli.app import app
from flowctl.cli.command_list import COMMANDS
from tests.options.cases import LINES, PERMISSIONS, SELECTIONS, SPARES_NETWORKS
from tests.options.sample import IDS
from tests.options.trials import Outcome, Trials, load

_NAMES = re.compile(rf"shop\b|h[12]\b|bot|ops|entry|other|new$|\d+$|{'|'.join(IDS.values())}")
"""Arguments that name an object of the sample."""
_SHOP_CALLS = "|".join(id_ for label, id_ in IDS.items() if label.startswith("shop"))
_PARTS = ("processor", "socket", "plug", "deployment")
_NOT_RUN = (exit_codes.USAGE, exit_codes.NOT_FOUND, exit_codes.BAD_INPUT)


@cache
def commands() -> dict[str, Any]:
    """Return every command of the tree by its words."""

    def leaves(path: str, command: Any) -> Iterator[tuple[str, Any]]:
        if not hasattr(command, "commands"):
            yield path, command
        for name, inner in getattr(command, "commands", {}).items():
            yield from leaves(f"{path} {name}", inner)

    return dict(
        leaf for name, place in COMMANDS.items() for leaf in leaves(name, load(place, name))
    )


@cache
def options_of(path: str) -> dict[str, Any]:
    """Return the options of a command by each of their names; an empty path gives the global ones."""
    command = commands()[path] if path else typer.main.get_command(app)
    options = (option for option in command.params if option.param_type_name == "option")
    return {name: option for option in options for name in (*option.opts, *option.secondary_opts)}


@dataclass(frozen=True)
class Line:
    """A command line in its parts."""

    path: str
    arguments: tuple[str, ...]
    options: tuple[tuple[str, ...], ...]
    """Each is a name, or a name and a value."""
    stdin: str = ""

    @classmethod
    def parse(cls, text: str) -> Line:
        text, _, stdin = text.format(**IDS).partition(" < ")
        words = shlex.split(text)
        length = 1 if words[0] in commands() else 2
        path = " ".join(words[:length])
        known = options_of("") | options_of(path)
        arguments, options = [], []
        rest = iter(words[length:])
        for word in rest:
            if word in known:
                options.append((word,) if known[word].is_flag else (word, next(rest)))
            else:
                arguments.append(word)
        return cls(path, tuple(arguments), tuple(options), stdin)

    def text(self, more: str = "", without: str = "") -> str:
        """Return the line with further options before its own, or without one of these."""
        own = [word for option in self.options if option[0] != without for word in option]
        words = [self.path, shlex.join(self.arguments), more, shlex.join(own)]
        return " ".join(filter(None, words)) + (f" < {self.stdin}" if self.stdin else "")

    @property
    def names(self) -> list[str]:
        return [option[0] for option in self.options]

    @property
    def names_its_object(self) -> bool:
        into = [option[1] for option in self.options if option[0] == "--into"]
        return any(map(_NAMES.match, [*self.arguments, *into]))


def _objects(outcome: Outcome, option: str) -> bool:
    """Return whether the user learns that an option cannot take effect."""
    return outcome.warns_of(option) or (outcome.is_refused and option in outcome.err)


def _destroys(outcome: Outcome) -> bool:
    """Return whether something that existed was changed or removed.

    A new part of a network also changes the rows of what it belongs to, which does not count.
    """
    growth = Counter(row.split()[0] for row in outcome.added)
    growth.subtract(row.split()[0] for row in outcome.removed)
    is_extended = any(growth[table] > 0 for table in _PARTS) and min(growth.values()) >= 0
    return any(not row.startswith("backup ") for row in outcome.removed) and not is_extended


def line_works(run: Trials, line: Line) -> Iterator[str]:
    """The line itself is valid, and causes no warning about its options."""
    usual = run(line.text())
    if usual.code in _NOT_RUN or "internal error" in usual.err or "has no effect" in usual.err:
        yield f"the line does not work: {usual}"


def own_options_act(run: Trials, line: Line) -> Iterator[str]:
    """Without any one of its options, the line does something else."""
    for name in line.names:
        if run(line.text(without=name)) == run(line.text()):
            yield f"{name} is ignored"


def combinations_act(run: Trials, line: Line) -> Iterator[str]:
    """An option from another line of the command also makes a difference on this line."""
    usual = run(line.text())
    own = options_of(line.path)
    others = [other for other in map(Line.parse, LINES) if other.path == line.path]
    added = {option[0]: option for other in others for option in other.options}
    for name, option in added.items():
        is_new = name in own and not any(given in own[name].opts for given in line.names)
        if is_new and name not in PERMISSIONS and run(line.text(shlex.join(option))) == usual:
            yield f"{name} is ignored in this combination"


def network_limits(run: Trials, line: Line) -> Iterator[str]:
    """`-n depot` protects all else, unless the line names that; then it warns."""
    if "-n" in line.names:
        return
    usual, limited = run(line.text()), run(line.text("-n depot"))
    in_shop = {row for row in limited.changed if "shop" in row and not row.startswith("file ")}
    is_same = (limited.code, limited.out, limited.changed) == (usual.code, usual.out, usual.changed)
    is_unlimited = _destroys(limited) and (is_same or in_shop & limited.removed)
    if is_unlimited and not line.names_its_object and line.path not in SPARES_NETWORKS:
        yield "-n depot changes other things than depot"
    elif (in_shop or (is_same and (usual.out or usual.changed))) and not _objects(limited, "-n"):
        yield "-n is ignored"


def own_network_is_harmless(run: Trials, line: Line) -> Iterator[str]:
    """`-n shop` changes nothing about a line that names objects of shop."""
    if line.arguments and re.search(rf"^shop\b|{_SHOP_CALLS}", line.arguments[0]):
        usual, selected = run(line.text()), run(line.text("-n shop"))
        if (selected.code, selected.out, selected.err) != (usual.code, usual.out, usual.err):
            yield f"-n shop is not harmless: {selected.err}"


def environment_limits(run: Trials, line: Line) -> Iterator[str]:
    """An environment without copies protects all networks."""
    changed = run(line.text("--environment staging")).removed
    if any("'shop" in row or "'depot" in row for row in changed if not row.startswith("file ")):
        yield "--environment changes production"


def filter_selects(run: Trials, line: Line) -> Iterator[str]:
    """A filter that matches nothing lists nothing, and nothing existing is changed with it."""
    usual, filtered = run(line.text()), run(line.text("--filter nonesuch=1"))
    if _destroys(filtered) and line.path not in SPARES_NETWORKS:
        yield "--filter does not limit the change"
    elif (
        filtered.out == usual.out
        and (usual.out or usual.changed)
        and not _objects(filtered, "--filter")
    ):
        yield "--filter is ignored"


def invalid_values_change_nothing(run: Trials, line: Line) -> Iterator[str]:
    """A value that the command rejects is rejected before the first change."""
    usual = run(line.text())
    for name in (option[0] for option in line.options if len(option) > 1 and usual.changed):
        outcome = run(line.text(f"{name} '?/ ?'", without=name))
        if outcome.changed and outcome.code not in (exit_codes.OK, usual.code):
            yield f"{name} is checked after a change: {outcome.err}"


def quiet_is_quiet(run: Trials, line: Line) -> Iterator[str]:
    """Options that suppress something change nothing else; this also shows that trials repeat."""
    usual, quiet = run(line.text()), run(line.text("-q --debug --no-input --color never"))
    if (quiet.code, quiet.out, quiet.changed) != (usual.code, usual.out, usual.changed):
        yield f"-q changes more than stderr: {quiet} {sorted(quiet.changed ^ usual.changed)[:2]}"
    if quiet.err and not quiet.code:
        yield f"-q does not suppress {quiet.err!r}"


def context_selects(run: Trials, line: Line) -> Iterator[str]:
    """`--context` leads to another cluster, which is empty."""
    usual, moved = run(line.text()), run(line.text("--context other"))
    if "--context" in line.names or _objects(moved, "--context"):
        return
    is_of_sample = _NAMES.search(usual.out) or any("./home/data" in row for row in usual.changed)
    if any("./home/data" in row for row in moved.changed) or (moved == usual and is_of_sample):
        yield "--context is ignored"


def listing_options_act(run: Trials, line: Line) -> Iterator[str]:
    """An unknown column is an error or causes a warning, and so is a needless `--confirm`."""
    given = {"--sort": "nonesuch", "--columns": "nonesuch", "--confirm": "prod"}
    together = run(line.text(" ".join(f"{name} {value}" for name, value in given.items())))
    for name, value in given.items():
        if not together.warns_of(name) and run(line.text(f"{name} {value}")) == run(line.text()):
            yield f"{name} is ignored"


def headers_are_omitted(run: Trials, line: Line) -> Iterator[str]:
    """No table has titles with `--no-headers`."""
    titles = re.compile(r"^ *[A-Z]{2,}[A-Z. ]*  [A-Z]{2,}", re.MULTILINE)
    if titles.search(run(line.text()).out):
        bare = run(line.text("--no-headers"))
        if titles.search(bare.out) and not bare.warns_of("--no-headers"):
            yield "--no-headers is ignored"


def format_acts(run: Trials, line: Line, option: str) -> Iterator[str]:
    """The output has the format that was requested, or a warning says that it has not."""
    usual = run(line.text())
    if "--output" in line.names or not (usual.out or usual.changed):
        return
    outcome = run(line.text(option))
    name = option.partition(" ")[0]
    if outcome.code or _objects(outcome, name) or (usual.out and not outcome.out):
        return  # the last: only a remark, such as "no metrics yet", is gone
    if not (outcome.out and _FORMATS[option](outcome.out)):
        yield f"{option} is ignored"


def _is_json(text: str) -> bool:
    """Return whether a text consists of JSON documents."""
    try:
        while text := text.strip():
            text = text[json.JSONDecoder().raw_decode(text)[1] :]
    except ValueError:
        return False
    return True


def _is_csv(text: str) -> bool:
    return (
        text.startswith("\ufeff") and len({len(row) for row in csv.reader(io.StringIO(text))}) == 1
    )


_FORMATS = {
    "--jq '\"found\"'": lambda text: set(text.split()) == {"found"},
    "-o json": _is_json,
    "-o yaml": lambda text: bool(re.match(r"[\w$]+:|\{", text)),
    "-o csv": _is_csv,
    "-o name": lambda text: not re.search(r"  |\{", text),
}


def repeats_act(run: Trials, line: Line) -> Iterator[str]:
    """No value of a repeated option is dropped silently, and no selection of a change at all."""
    known = options_of(line.path)
    single = [name for name in line.names if name in known and not known[name].is_flag]
    single = [name for name in single if not known[name].multiple]
    together = run(line.text(" ".join(f"{name} earlier" for name in single)))
    for name in single:
        if not (together.warns_of(name) or _objects(run(line.text(f"{name} earlier")), name)):
            yield f"a repeated {name} is dropped"


def empty_values_act(run: Trials, line: Line) -> Iterator[str]:
    """An empty value, as from an unset variable, is not silently the same as no option."""
    known = options_of("") | options_of(line.path)
    for name in (option[0] for option in line.options if len(option) > 1):
        clears_a_field = line.path.startswith(("add ", "update ")) and known[name].default is None
        if not clears_a_field and run(line.text(f"{name} ''", without=name)) == run(
            line.text(without=name)
        ):
            yield f"an empty {name} is dropped"


def selection_is_listed(
    run: Trials, line: Line, listings: tuple[str, ...], most: int
) -> Iterator[str]:
    """A change concerns the calls that the same selection of up to `most` options lists, or is refused."""
    known = options_of("") | options_of(line.path)
    names = [name for name in SELECTIONS if name in known and name not in line.names]
    for chosen in (chosen for count in range(most + 1) for chosen in combinations(names, count)):
        words = " ".join(f"{name} {SELECTIONS[name]}" for name in chosen)
        fitting = (
            listing
            for listing in map(Line.parse, listings)
            if set(chosen) <= (options_of("") | options_of(listing.path)).keys()
        )
        listing = next(fitting, None)
        changed = run(line.text(words))
        if listing is None or (chosen and changed.is_refused and "--filter" in chosen):
            continue
        listed = _calls_in(run(listing.text(f"{words} -o name")).out)
        if (touched := _calls_in(" ".join(changed.changed))) != listed or not (listed or chosen):
            yield f"{words or 'it'} changes {sorted(touched)}, but lists {sorted(listed)}"
    for name in names:
        for twice in (f"{name} ''", f"{name} nonesuch {name} {SELECTIONS[name]}"):
            if run(line.text(twice)).changed and not line.names_its_object:
                yield f"{twice} is dropped"


def selection_narrows(run: Trials, line: Line) -> Iterator[str]:
    """A listing shows less with each selection that it has."""
    for name, value in SELECTIONS.items():
        if name in options_of(line.path) and run(line.text(f"{name} {value}")) == run(line.text()):
            yield f"{name} is ignored"


def _calls_in(text: str) -> set[str]:
    return {label for label, id_ in IDS.items() if id_ in text}


Law = Callable[[Trials, Line], Iterator[str]]
OF_EACH_LINE: tuple[Law, ...] = (line_works, own_options_act, invalid_values_change_nothing)
OF_CHANGES: tuple[Law, ...] = (network_limits, environment_limits, filter_selects)
"""The laws whose violation can change the wrong things."""
OF_OUTPUT: tuple[Law, ...] = (
    repeats_act,
    empty_values_act,
    quiet_is_quiet,
    context_selects,
    own_network_is_harmless,
    listing_options_act,
    headers_are_omitted,
    *(partial(format_acts, option=option) for option in _FORMATS),
)
