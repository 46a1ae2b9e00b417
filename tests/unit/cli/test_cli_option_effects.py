"""An option that is given takes effect, causes a warning, or is refused.

The cases come from the tree of commands. Each new option needs a line in `tests/options/cases.py` on which
it makes a difference. `python -m tests.options` tries more combinations than these tests.
"""

import re
from collections.abc import Iterator
from functools import wraps
from pathlib import Path
from typing import Any
from zlib import crc32

import pytest

from flowctl.base import exit_codes
from flowctl.cli.command_list import COMMANDS
from flowctl.cli.frame import lazy
from flowctl.cli.frame.effects import (
    Changes,
    Names,
    Prints,
    Purpose,
    Scope,
    UnusedWith,
    UnusedWithout,
    marks_of,
)
from flowctl.cli.frame.flags import BARE, VALUED
from flowctl.cli.frame.lazy import CheckedCommand
from tests.options import cases, laws, sample
from tests.options.laws import Line, commands, options_of
from tests.options.trials import Trials, open_trials

TESTS = Path(__file__).parents[2]
EFFECTS = {path: one.effect for path, one in commands().items() if isinstance(one, CheckedCommand)}


def _marked[Mark](path: str, kind: type[Mark]) -> list[tuple[str, Mark]]:
    """Return the marks of a command's parameters, each with the longest name of its parameter."""
    command = commands()[path]
    return [
        (max(one.opts, key=len), mark)
        for one in command.params
        for mark in marks_of(command, one, kind)
    ]


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Trials]:
    with open_trials(tmp_path_factory.mktemp("options")) as trials:
        sample.fill(trials)
        yield trials


def test_each_command_declares_its_effect() -> None:
    assert EFFECTS.keys() == commands().keys()


def test_each_argument_declares_what_it_names() -> None:
    undeclared = [
        f"{path} {one.name}"
        for path, command in commands().items()
        for one in command.params
        if one.param_type_name == "argument" and len(marks_of(command, one, Names)) != 1
    ]
    assert undeclared == []


def test_each_option_for_objects_declares_what_it_names() -> None:
    """Without the mark, `-n` would not be compared with the option, nor would it name a copy."""
    undeclared = {
        f"{path} {name}"
        for path, effect in EFFECTS.items()
        for name in ("--task", "--processor", "--ran-by", "--into")
        if effect.is_in_networks
        and name in options_of(path)
        and not marks_of(commands()[path], options_of(path)[name], Names)
    }
    assert undeclared == {"add socket --task", "update socket --task"}  # these name functions


def test_each_selection_of_a_change_declares_that_it_narrows() -> None:
    """Without the mark, an empty value would select everything."""
    narrowing = {"--processor", "--type", "--since", "--before", "--tag", "--ran-by"}
    undeclared = [
        f"{path} {name}"
        for path, effect in EFFECTS.items()
        for name in narrowing & options_of(path).keys()
        if effect.changes is Changes.SELECTED
        and Purpose.NARROWS not in marks_of(commands()[path], options_of(path)[name], Purpose)
    ]
    assert undeclared == []


def test_each_global_option_has_a_law() -> None:
    of_the_root = {"--version", "--install-completion", "--show-completion"}
    assert options_of("").keys() - of_the_root == VALUED | BARE
    source = Path(laws.__file__).read_text()
    options = {options_of("")[name] for name in VALUED | BARE}
    assert [
        one.name
        for one in options
        if not any(re.search(f'{name}[ "]', source) for name in one.opts)
    ] == []


def test_each_option_declares_its_effect() -> None:
    declared = {path: set(names.split()) for path, names in cases.ELSEWHERE.items()}
    for line in map(Line.parse, cases.LINES):
        declared.setdefault(line.path, set()).update(line.names)
    for line in map(Line.parse, [*cases.LISTINGS, *cases.NARROWED]):
        declared[line.path].update(cases.SELECTIONS)
    for path in commands():
        if "there is no prompt" in getattr(options_of(path).get("--yes"), "help", ""):
            declared[path].add("--yes")
    assert declared.keys() == commands().keys()
    missing = {
        f"{path} {option.opts[0]}"
        for path, names in declared.items()
        for option in options_of(path).values()
        if names.isdisjoint([*option.opts, *option.secondary_opts])
    }
    assert missing == set()


def test_each_change_by_a_selection_is_compared_with_a_listing() -> None:
    compared = {Line.parse(text).path for text in cases.LISTINGS}
    narrowing = cases.SELECTIONS.keys() - {"--task", "--type"}  # these also set values
    selecting = {
        path
        for path, effect in EFFECTS.items()
        if effect.changes is Changes.SELECTED and narrowing & options_of(path).keys()
    }
    assert selecting - compared == set()


def test_each_command_that_changes_something_accepts_yes() -> None:
    changing = [path for path, effect in EFFECTS.items() if effect.changes is not Changes.NOTHING]
    assert [path for path in changing if not {"-y", "--yes"} <= options_of(path).keys()] == []


@pytest.mark.slow
@pytest.mark.parametrize("line", ["scale shop/price=5", "pause shop/price", "secret rm shop/none"])
def test_yes_changes_nothing_about_a_command_without_a_prompt(run: Trials, line: str) -> None:
    assert run(f"{line} -y") == run(line)


def test_each_wait_can_be_limited() -> None:
    waiting = [options_of(path) for path in commands() if "--wait" in options_of(path)]
    limits = [own.get("--wait-timeout") or own["--timeout"] for own in waiting]
    assert [limit.help for limit in limits if "Maximum time" not in limit.help] == []


@pytest.mark.slow
def test_options_that_are_not_tried_here_occur_in_other_tests() -> None:
    files = (file for file in TESTS.rglob("*.py") if file.parent.name != "options")
    texts = [file.read_text() for file in files if file != Path(__file__)]
    untested = [
        f"{path} {name}"
        for path, names in cases.ELSEWHERE.items()
        for name in names.split()
        if not any(
            path.split()[-1] in text and any(map(text.__contains__, _names(path, name)))
            for text in texts
        )
    ]
    assert set(untested) <= set(cases.UNTESTED)


def _names(path: str, name: str) -> list[str]:
    option = options_of(path)[name]
    return [word if len(word) > 2 else f'"{word}"' for word in option.opts + option.secondary_opts]


@pytest.mark.slow
@pytest.mark.parametrize("text", cases.LINES)
def test_the_options_of_a_line_take_effect(run: Trials, text: str) -> None:
    """A line that changes existing objects meets the laws of changes; other laws take turns."""
    line = Line.parse(text)
    chosen = list(laws.OF_EACH_LINE)
    if run(line.text()).removed:
        assert EFFECTS[line.path].changes is not Changes.NOTHING
        chosen += laws.OF_CHANGES
    else:
        others = (*laws.OF_CHANGES, *laws.OF_OUTPUT)
        chosen.append(others[crc32(text.encode()) % len(others)])
    assert [fault for law in chosen for fault in law(run, line)] == []


@pytest.mark.slow
@pytest.mark.parametrize("text", cases.LISTINGS)
def test_a_selection_changes_what_it_lists(run: Trials, text: str) -> None:
    assert list(laws.selection_is_listed(run, Line.parse(text), cases.LISTINGS[text], 1)) == []


@pytest.mark.slow
@pytest.mark.parametrize("text", cases.NARROWED)
def test_a_selection_narrows_a_listing(run: Trials, text: str) -> None:
    assert list(laws.selection_narrows(run, Line.parse(text))) == []


def _without_function(path: str, monkeypatch: pytest.MonkeyPatch) -> tuple[str, list[Any]]:
    """Replace the function of a command; return its shortest line, and a list of the calls."""
    name, _, inner = path.partition(" ")
    command = lazy.load(COMMANDS[name], name)
    command = command.commands[inner] if inner else command
    assert command is commands()[path], "the trials would run another object"
    calls: list[Any] = []
    monkeypatch.setattr(
        command, "callback", wraps(command.callback)(lambda **given: calls.append(given))
    )
    return _shortest_line(path), calls


def _shortest_line(path: str, value: str = "x") -> str:
    """Return a command with a value for each required parameter."""
    words = [path]
    for one in commands()[path].params:
        if one.required:
            words += [one.opts[0], value] if one.param_type_name == "option" else [value]
    return " ".join(words)


@pytest.mark.slow
@pytest.mark.parametrize("path", sorted(cases.ELSEWHERE))
def test_the_frame_guards_commands_that_are_not_run_here(
    run: Trials, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    line, calls = _without_function(path, monkeypatch)
    outcome = run(f"{line} --filter x --context x")
    changes = EFFECTS[path].changes in (Changes.SELECTED, Changes.ALL)
    if changes and Purpose.ENABLES_CHANGE not in [mark for _, mark in _marked(path, Purpose)]:
        assert (outcome.is_refused, calls) == (True, [])
    else:
        assert calls
        assert outcome.warns_of("--filter")
        assert outcome.warns_of("--context")
    if EFFECTS[path].scope in (Scope.CLUSTER, Scope.ANYWHERE):
        assert "-n x" in run(f"{line} -n x").err


@pytest.mark.slow
class TestChecksComeBeforeChanges:
    CHANGING = tuple(path for path, one in EFFECTS.items() if one.changes is not Changes.NOTHING)

    def test_jq(self, run: Trials, monkeypatch: pytest.MonkeyPatch) -> None:
        for path in self.CHANGING:
            if EFFECTS[path].prints is not Prints.TEXT:
                line, calls = _without_function(path, monkeypatch)
                outcome = run(f"{line} --jq '('")
                assert (path, "error: --jq" in outcome.err, calls) == (path, True, [])

    @pytest.mark.parametrize("option", ["--columns", "--sort"])
    def test_columns(self, run: Trials, option: str) -> None:
        for path in self.CHANGING:
            if EFFECTS[path].prints is Prints.LISTING:
                outcome = run(f"{_shortest_line(path, '127.0.0.1:1')} {option} nonesuch")
                assert outcome.is_refused, path
                assert 'no column "nonesuch"' in outcome.err, path

    def test_out(self, run: Trials) -> None:
        for path in self.CHANGING:
            if "--out" in options_of(path):
                outcome = run(f"{_shortest_line(path)} --out absent/file")
                assert outcome.is_refused, path
                assert "cannot write absent/file" in outcome.err, path


@pytest.mark.slow
@pytest.mark.parametrize(
    "path", [path for path in EFFECTS if _marked(path, UnusedWith) or _marked(path, UnusedWithout)]
)
def test_an_option_that_another_makes_useless_is_named(
    run: Trials, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    line, _ = _without_function(path, monkeypatch)

    def given(name: str) -> str:
        is_complete = " " in name or options_of(path)[name].is_flag
        return name if is_complete else f"{name} {'lr' if name == '--orient' else 3}"

    for option, others in _marked(path, UnusedWith):
        for other in others.options:
            warnings = run(f"{line} {given(option)} {given(other)}").err
            assert f"{option} has no effect with {other}" in warnings
    for option, needed in _marked(path, UnusedWithout):
        assert run(f"{line} {given(option)}").warns_of(option)
        assert not run(f"{line} {given(option)} {given(needed.options[0])}").warns_of(option)


@pytest.mark.slow
class TestExamples:
    def test_a_default_network_is_no_selection(
        self, run: Trials, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        lines = ("apply recipe.yaml -y", "pause shop/price", "db drop -y", "token ls")
        usual = [run(line) for line in lines]
        monkeypatch.setenv("FLOWCTL_NETWORK", "depot")
        assert [run(f"{line} --debug") for line in lines] == usual

    def test_the_network_of_a_recipe_may_be_selected(self, run: Trials) -> None:
        assert run("-n shop apply recipe.yaml -y") == run("apply recipe.yaml -y")
        assert run("-n staging apply recipe.yaml -y").is_refused
        assert run("-n shop apply -f recipe.yaml -f second.yaml -y").is_refused
        assert run("-n staging run recipe.yaml --here").is_refused

    def test_the_only_network_may_be_selected_for_everything(self, run: Trials) -> None:
        accepted = run("-n shop db drop -y --context other")
        assert accepted.code == exit_codes.OK
        assert accepted.warns_of("-n shop")
        for line in (
            "db drop -y",
            "down",
            "recover all.backup",
            "gc --keep calls=1h",
            "store set database",
        ):
            assert "also concerns depot" in run(f"-n shop {line}").err

    @pytest.mark.parametrize(
        ("wrapper", "line"),
        [
            ("-n shop", "pause price -n depot"),
            ("-n shop", "-n depot errors retry --all"),
            ("--context other", "pause shop/price --context idle"),
            ("-n ''", "errors retry --all -n depot"),
            ("-n '' --context ''", "apply -f recipe.yaml -y"),
            ("-n depot", "errors retry --all -n depot"),
        ],
    )
    def test_the_options_of_a_wrapper_are_defaults(
        self, run: Trials, wrapper: str, line: str
    ) -> None:
        assert run(f"{wrapper} {line}").changed == run(line).changed != frozenset()

    def test_an_empty_selection_does_not_replace_that_of_a_wrapper(self, run: Trials) -> None:
        assert run("-n depot pause price -n ''").is_refused

    def test_a_repeated_argument_is_not_sent_twice(self, run: Trials) -> None:
        run("send shop/price.do --arg x=0")  # the first send of a process gets another ID
        send = "send shop/price.do --arg x=1"
        assert run(f"{send} --arg x=1") == run(send)
        assert run(f"{send} --arg x=2").is_refused
        assert len(run(f"{send} --arg y=2").out.split()) == 2

    def test_each_file_is_applied(self, run: Trials) -> None:
        both = run("apply -f recipe.yaml -f second.yaml -y -o name")
        assert both.out.split() == ["network/shop", "network/depot"]
        merged = run("apply -f second.yaml -f old.yaml -y -o name")
        assert merged.out.split() == ["network/depot"]

    @pytest.mark.parametrize(
        ("line", "warning"),
        [
            ("-o json -o name ls apps", "-o has no effect before another -o"),
            ("ls calls --since 1h --since=2h", "--since has no effect before another --since"),
            ("-oname --output=name ls apps --quiet -q", ""),
            ("ls apps -o name --jq .kind", "-o name has no effect on this use of `ls`"),
            ("ls calls --task=", "--task has no effect without a value"),
            ("restore shop@1 --dry-run --wait", "--wait has no effect with --dry-run"),
            (
                "update processor shop/till --env A=1 --env B=1 --env A=2",
                "--env A has no effect before another --env A",
            ),
            (
                "update socket shop/price.do --by-run --any-run",
                "--by-run has no effect before another --any-run",
            ),
        ],
    )
    def test_a_warning_names_the_option(self, run: Trials, line: str, warning: str) -> None:
        outcome = run(line)
        assert outcome.code == exit_codes.OK
        warnings = [text for text in outcome.err.splitlines() if "has no effect" in text]
        assert warnings == ([f"warning: {warning}"] if warning else [])

    @pytest.mark.parametrize(
        ("line", "where"),
        [
            ("ls apps", "on networks"),
            ("get apps", "on networks"),
            ("ls agents", "on agents"),
            ("pause agent h1", "on agents"),
            ("resume agent/h1", "on agents"),
            ("pause app shop", "on what belongs to shop"),
            ("top page/shop/main", "on what belongs to shop"),
            ("pause hosts price", ""),
            ("copy network depot other", ""),
        ],
    )
    def test_the_network_is_compared_with_what_an_argument_names(
        self, run: Trials, line: str, where: str
    ) -> None:
        errors = run(f"{line} -n depot").err.splitlines()
        warnings = [text for text in errors if "has no effect" in text]
        assert warnings == ([f"warning: -n depot has no effect {where}"] if where else [])

    def test_a_name_that_looks_like_a_kind_is_a_name(self, run: Trials) -> None:
        assert run("pause tasks -n ''").code == exit_codes.NOT_FOUND

    @pytest.mark.parametrize("line", ["delete calls -y", "gc calls", "gc trash"])
    def test_a_kind_names_no_objects(self, run: Trials, line: str) -> None:
        assert "-n is empty: nothing was changed" in run(f"{line} -n ''").err

    def test_contradicting_options_are_refused(self, run: Trials) -> None:
        for line in (
            "user add ann --grant send --revoke send",
            "update processor shop/till --code code.py --ref next",
        ):
            assert "not both" in run(line).err

    def test_a_task_may_be_named_twice(self, run: Trials) -> None:
        assert run("errors ls shop/redo --task shop/price.redo") == run("errors ls shop/redo")
        assert "different tasks" in run("errors ls shop/redo --task shop/price.do").err

    def test_the_remedy_for_an_option_of_another_kind_does_its_job(self, run: Trials) -> None:
        assert "--sort" in run("ls runs --ascending").err
        assert "--rows" in run("ls runs --page 2").err

    def test_top_counts_failures_that_no_worker_has_reported(self, run: Trials) -> None:
        assert run("top tasks -n shop --jq '[.items[].failures] | add'").out == "3\n"

    def test_full_errors_are_filtered(self, run: Trials) -> None:
        assert run("errors --full --filter OSError").out.count("Traceback") == 4

    def test_delete_offers_only_kinds_that_it_accepts(self, run: Trials) -> None:
        offered = commands()["delete"].params[0].help.partition("(")[2].partition(")")[0]
        for kind in offered.replace(" or ", ", ").split(", "):
            assert run(f"delete {kind} nonesuch -y").code == exit_codes.NOT_FOUND

    def test_a_dry_run_of_named_calls_changes_nothing(self, run: Trials) -> None:
        failed = sample.IDS["shop_failed0"]
        outcome = run(f"replay {failed} --dry-run")
        assert "to repeat: 1 failed call (each in its run)" in outcome.out
        assert not outcome.changed
        assert "is not on record" in run("replay shopchild --dry-run").err

    def test_a_failure_among_several_names_its_input(self, run: Trials) -> None:
        outcome = run("result - --jq .a < ids.txt")
        assert outcome.out == "1\n"
        assert f"(input 2, call {sample.IDS['shop_failed0']})" in outcome.err

    @pytest.mark.parametrize(
        ("line", "error"),
        [
            ("context import /dev/zero", "/dev/zero is longer than 64 MiB"),
            ("context import deep.json", "nested more than 250 levels"),
            ("context import deep.toml", "nested too deeply"),
            ("alerts set-channel ops < long.txt", "the limit is 8,192"),
        ],
    )
    def test_oversized_input_is_refused(self, run: Trials, line: str, error: str) -> None:
        assert run(line).is_refused
        assert error in run(line).err
