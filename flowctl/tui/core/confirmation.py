"""Decide whether an action is possible, and what to ask for confirmation. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from flowctl.base.text.formatting import age, plural, with_article
from flowctl.errors import FlowError, OutcomeUnknown, Unavailable
from flowctl.model.networks.words import OF_RECIPES, Words
from flowctl.output.presenters import wording
from flowctl.output.render.basics.lines import Line, line, wrap_words
from flowctl.output.render.basics.tones import Tone
from flowctl.services.networks.undo import Due
from flowctl.services.operations import Danger
from flowctl.tui.core.actions import Action
from flowctl.tui.core.background_reads import Link
from flowctl.tui.core.targets import Target

SHOWN = 8
"""Maximum number of names in a confirmation; the others are counted."""
_WARNING_WIDTH = 70
_IN_RECIPES = frozenset({"scale", "rename", "copy", "delete"})
"""The operations that change what a recipe contains."""


@dataclass(frozen=True)
class ActionState:
    """What decides whether an action is possible."""

    targets: Sequence[Target] = ()
    hidden: Sequence[Target] = ()
    """Marked objects that the filter hides; they are not changed."""
    link: Link = Link.CONNECTED
    age: float = 0.0
    readonly: bool = False
    words: Words = OF_RECIPES


def applicable_targets(action: Action, targets: Sequence[Target]) -> list[Target]:
    """Return the targets that an action applies to in their present state."""
    return [
        target
        for target in targets
        if action.applies(target.kind) and (action.when is None or action.when(target))
    ]


def refusal(action: Action, action_state: ActionState) -> str:
    """Return why an action is not possible; empty if it is."""
    if action_state.readonly:
        return "read-only mode: changes are disabled"
    if action_state.link is Link.WAITING:
        return "not connected yet"
    if not action_state.link.fresh:
        return (
            f"{action_state.link}: the data is {action_state.age:.0f}s old; "
            "changes are disabled until it is current"
        )
    if not action_state.targets:
        return no_target_reason(action_state.hidden)
    return (
        ""
        if applicable_targets(action, action_state.targets)
        else _not_applicable(action, action_state.targets[0], action_state.words)
    )


def no_target_reason(hidden: Sequence[Target]) -> str:
    """Return why there is no target."""
    if hidden:
        return f"the filter hides all {len(hidden)} marked rows: Esc clears the filter, U unmarks"
    return "nothing is selected"


def _not_applicable(action: Action, target: Target, words: Words) -> str:
    verb = action.effect.label if action.effect else action.id
    if not action.applies(target.kind):
        return f"{verb} does not apply to {with_article(words.of(target.kind))}"
    if target.is_caught:
        return f"cannot {verb} {target.address}: its composition has caught the failure"
    state = target.document.get("desired") or target.document.get("status")
    reason = f"it is {state}" if state else "this view does not have its status"
    return f"cannot {verb} {target.address}: {reason}"


def needs_confirmation(action: Action, targets: Sequence[Target], argument: str = "") -> bool:
    """Return whether an action needs a confirmation."""
    to_nothing = action.id == "processor.scale" and argument.strip() == "0"
    return action.danger >= Danger.MODERATE or len(targets) > 1 or to_nothing


def network_and_cluster_text(targets: Sequence[Target], cluster: str, words: Words) -> str:
    """Return the network, or the number of networks, and the cluster of the targets."""
    names = {target.network for target in targets if target.network}
    network = ""
    if len(names) == 1:
        network = names.pop()
    elif names:
        network = plural(len(names), words.network)
    return " of ".join(filter(None, (network, cluster)))


def warning_lines(warning: str) -> list[Line]:
    """Return a long warning for the preview of an action; no lines if it is empty."""
    return wrap_words(line((warning, Tone.WARN)), _WARNING_WIDTH) if warning else []


def question(
    action: Action, targets: Sequence[Target], hidden: Sequence[Target], cluster: str, words: Words
) -> list[Line]:
    """Return the text of a confirmation: operation, objects, place, and hidden marks."""
    effect = action.effect
    verb = effect.label if effect else action.description(words)
    kind = words.of(targets[0].kind)
    amount = effect.amount(targets) if effect and effect.amount else plural(len(targets), kind)
    scope_text = network_and_cluster_text(targets, cluster, words)
    lines = [
        line(
            (verb, Tone.STRONG),
            f" {amount}",
            " in " if scope_text else "",
            (scope_text, Tone.NOTE),
        ),
        line((action.description(words), Tone.DIM)),
        line(""),
    ]

    for target in targets[:SHOWN]:
        effect_warning = effect.warning(target) if effect else ""
        lines.append(
            line(
                "  ",
                (target.address, Tone.NAME),
                (f"  {effect_warning}" if effect_warning else "", Tone.WARN),
            )
        )
    if len(targets) > SHOWN:
        lines.append(line(f"  and {len(targets) - SHOWN} more"))

    if warning := managed_warning(action, targets[0]):
        lines.append(line((warning, Tone.WARN)))
    return [*lines, *hidden_warning(len(hidden))]


def managed_warning(action: Action, target: Target) -> str:
    """Return a warning if an action changes what a recipe file manages, as far as is known."""
    file = target.document.get("managed_by")
    if not file or (action.effect and action.effect.verb not in _IN_RECIPES):
        return ""
    return f"managed by {file}: change it there, too"


def hidden_warning(hidden: int) -> list[Line]:
    """Return the warning about hidden marks."""
    return (
        [line((f"not included: {hidden} marked, hidden by the filter", Tone.WARN))]
        if hidden
        else []
    )


def reversal(verb: str, due: Due, now: datetime, words: Words) -> list[Line]:
    """Return the text of the confirmation before an undo or redo."""
    title = verb.capitalize()
    lines = [line((f"{title} the change made {age(due.made.at, now)} ago?", Tone.STRONG))]
    if due.over:
        result = wording.sentence(due.over.result, words)
        why = f"a later change cannot be undone: {due.over.action}, {result}"
        lines.append(line((why, Tone.WARN)))
    lines.append(line(""))
    for entry in due.entries[:SHOWN]:
        lines += [
            line(f"  {entry.action}  ", (wording.sentence(entry.result, words), Tone.NAME)),
            line(("  $ ", Tone.DIM), (entry.command, Tone.NOTE)),
        ]
    if len(due.entries) > SHOWN:
        lines.append(line(f"  and {len(due.entries) - SHOWN} more"))
    return lines


def required_text(action: Action, targets: Sequence[Target], guard: str = "") -> str:
    """Return what the user must type: the name, or the number of objects; empty if `y` is enough.

    `guard` is the name of a production context, to type instead of `y`.
    """
    if action.danger < Danger.SEVERE:
        return guard
    return targets[0].name if len(targets) == 1 else str(len(targets))


def sentence(error: FlowError) -> str:
    """Return an error with its remedy."""
    return f"{error.message}; {error.remedy}" if error.remedy else error.message


def failure(error: FlowError, *, is_atomic: bool) -> str:
    """Return the report of a failed change; `is_atomic` changes are one transaction."""
    if isinstance(error, OutcomeUnknown) or not isinstance(error, Unavailable):
        return sentence(error)
    state_text = "not done" if is_atomic else "possibly done in part; check before you repeat it"
    return f"{state_text}: {sentence(error)}"


def commands(action: Action, targets: Sequence[Target], argument: str) -> list[str]:
    """Return the equivalent command for each target."""
    return [action.effect.command(target, argument) for target in targets] if action.effect else []
