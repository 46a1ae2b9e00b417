"""The registry: no clash, plain keys for everything, nothing that changes on a harmless key."""

import re
import shlex

import pytest

from flowctl.features.graph.views.graph import Graph
from flowctl.output.render.basics.kinds import KINDS
from flowctl.services.operations import Danger
from flowctl.tui.commands import commands
from flowctl.tui.core import confirmation, keymap
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_tabs import ViewTab
from flowctl.tui.registry import registry
from flowctl.tui.views.all_views import VIEW_TABS
from tests.options import laws
from tests.support.screen import Home, Screen

REGISTRY = registry()
KINDS_AND_NONE = ["", *KINDS]


def changes(action: Action) -> bool:
    return action.group is Group.CHANGE


@pytest.mark.parametrize("preset", keymap.PRESETS)
@pytest.mark.parametrize("tab", VIEW_TABS, ids=lambda tab: tab.name)
@pytest.mark.slow
def test_no_key_has_two_bindings(preset: str, tab: ViewTab) -> None:
    keys = keymap.load(REGISTRY, None, preset)
    for kind in KINDS_AND_NONE:
        taken: dict[str, Action] = {}
        for action in REGISTRY.active(tab.scopes, kind):
            for key in keys.of(action):
                other = taken.setdefault(key, action)
                both_choose = action.when is not None and other.when is not None
                assert other is action or both_choose, f"{key}: {other.id}, {action.id}"


@pytest.mark.parametrize("preset", keymap.PRESETS)
def test_no_key_has_two_bindings_in_a_draft(preset: str) -> None:
    keys = keymap.load(REGISTRY, None, preset)
    for kind in ("", "processor", "socket", "plug"):
        scopes = Graph.scopes - {"object"} | {"global", "draft", "graph"}
        bound = [key for action in REGISTRY.active(scopes, kind) for key in keys.of(action)]
        assert sorted(bound) == sorted(set(bound)), kind


@pytest.mark.parametrize("preset", ["default", "vim", "plain"])
def test_mutating_actions_use_a_reserved_set_of_keys(preset: str) -> None:
    keys = keymap.load(REGISTRY, None, preset)
    for action in REGISTRY:
        for key in keys.of(action):
            assert (key in keymap.VERBS) == changes(action), f"{key}: {action.id}"


def test_a_key_that_changes_something_has_one_verb() -> None:
    """The help begins with the verb, and the command is this verb or a special case of it."""
    special_cases = {
        "delete": {"forget"},
        "stop": {"kill", "cancel", "abort"},
        "move": {"rename", "evacuate"},
        "approve": {"promote"},
        "pause": {"drain"},
        "retry": {"requeue"},
        "set": {"scale", "schedule"},
    }
    assert len(set(keymap.VERBS.values())) == len(keymap.VERBS)

    for action in filter(changes, REGISTRY):
        for key in action.keys:
            verb = re.split(r"\W", action.summary)[0]
            assert verb in keymap.VERBS[key].split(" or "), f"{key}: {action.id}"
            if action.effect:
                assert action.effect.verb in {verb, *special_cases.get(verb, ())}, action.id


def test_whatever_runs_a_function_again_asks_first() -> None:
    """A change with a new verb must ask, until it is listed here as one that repeats no call."""
    repeat_nothing = {
        *("scale", "pause", "resume", "start", "drain", "copy"),
        *("approve", "reject", "schedule", "overlap"),
    }
    for action in REGISTRY:
        if action.effect and action.effect.verb not in repeat_nothing:
            target = Target(min(action.kinds), "parse", "shop", {"dead": 1, "failures": 1})
            assert confirmation.needs_confirmation(action, [target]), action.id


@pytest.mark.parametrize("preset", keymap.PRESETS)
def test_plain_keys_are_enough(preset: str) -> None:
    keys = keymap.load(REGISTRY, None, preset)
    named = re.compile(
        r"escape|enter|(shift\+)?tab|space|up|down|left|right|home|end|pageup|pagedown"
    )
    for action in REGISTRY:
        bound = keys.of(action)
        assert not keymap.NEVER.intersection(bound), action.id
        plain = [key for key in bound if len(key) == 1 or named.fullmatch(key)]
        assert plain or not bound, f"{action.id} needs {bound}"


def test_the_typed_command_of_a_repetition_asks_too() -> None:
    repeating = {"retry", "requeue", "replay", "again", "fire", "backfill", "move", "kill"}
    effects = [a.effect for a in REGISTRY if a.effect and a.effect.verb in repeating]
    assert {effect.verb for effect in effects} == repeating

    for effect in effects:
        command = effect.command(Target("call", "parse.do", "", {"queue": "parse.do.dead"}), "1")
        words = [word for word in shlex.split(command)[1:] if word != "-y"]
        assert commands.needs_confirmation(words), command
        assert not commands.needs_confirmation([*words, "-y"])

    assert not commands.needs_confirmation(["errors", "ls"])


def test_a_typed_command_asks_if_its_help_mentions_that_calls_run_again() -> None:
    mentions_rerun = re.compile(r"(?i)(?<!nothing )\b(runs?|start)( \w+){0,3} again")
    repeat_no_function = {"rollout abort", "host upgrade", "host passwd", "secret new-key"}

    lines = ["queue move", "data emit", "plan --against=24h"]
    for path, command in laws.commands().items():
        if mentions_rerun.search(command.help or "") and path not in repeat_no_function:
            lines.append(path)
        options = (
            one for one in command.params if mentions_rerun.search(getattr(one, "help", "") or "")
        )
        lines += [f"{path} {name}" for option in options for name in option.opts]

    assert {"replay", "restart --force", "send --restart-failed"} <= {*lines}
    assert [text for text in lines if not commands.needs_confirmation(text.split())] == []
    assert not any(commands.needs_confirmation([word, "x"]) for word in ("restart", "send", "plan"))


@pytest.mark.slow
def test_a_change_without_a_key_is_a_command_for_the_selection(home: Home) -> None:
    async def play(screen: Screen) -> None:
        names = screen.main_screen.command_line.command_names
        for action in REGISTRY:
            if action.effect and not action.keys:
                verb = action.effect.verb
                assert commands.parse(verb, names) == commands.ChangeCommand(verb), action.id

    home.play(play)


def test_a_change_with_a_preview_asks_first() -> None:
    for action in REGISTRY:
        if action.effect and action.effect.preview:
            assert action.danger >= Danger.MODERATE, action.id


def test_action_has_either_a_handler_or_an_effect() -> None:
    for action in REGISTRY:
        assert (action.handler is None) != (action.effect is None), action.id
        if action.effect is not None:
            assert action.danger is not Danger.NONE, action.id
            assert action.kinds, action.id


@pytest.mark.slow
def test_handler_has_its_receiver_in_every_view_where_it_is_active(home: Home) -> None:
    async def play(screen: Screen) -> None:
        parts = [type(part) for part in (screen.main_screen, *screen.main_screen.parts)]
        for tab in VIEW_TABS:
            view = tab.widget
            scopes = {*tab.scopes, *(["draft"] if view is Graph else [])}
            for action in REGISTRY:
                if action.handler is not None and action.scope in scopes:
                    receiver = action.handler.receiver
                    found = [kind for kind in (view, *parts) if issubclass(kind, receiver)]
                    assert len(found) == 1, f"{action.id} in {tab.name}"

    home.play(play)


def test_command_has_an_argument_only_if_its_action_prompts_for_one() -> None:
    for action in REGISTRY:
        if action.effect and not action.effect.argument:
            target = Target(min(action.kinds), "parse", "shop", {"queue": "shop.parse.do"})
            assert action.effect.command(target, "N") == action.effect.command(target, ""), (
                action.id
            )
