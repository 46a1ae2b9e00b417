"""Plans as the lines of a confirmation. Pure."""

from flowctl.base.text.formatting import printable
from flowctl.output.render.basics.lines import Line, line
from flowctl.output.render.basics.tones import Tone
from flowctl.output.render.networks.changes import plan_text, with_tone
from flowctl.output.render.networks.rollouts import rollout_lines
from flowctl.recipe.changes.diff import Changes
from flowctl.services.networks.plans import Plan


def plan_lines(plan: Plan) -> list[Line]:
    """Return the lines of a plan; warnings and effects come first, as the rest may scroll away."""
    warnings = [line((printable(warning), Tone.WARN)) for warning in plan.warnings]
    changes = _lines(plan_text(plan.changes, plan.waiting, plan.affected, plan.words))
    rollout_text = rollout_lines(plan.canary, plan.replaces, plan.continues)
    rollout = [with_tone(row) for row in rollout_text.splitlines()]
    notes = [line(f"harmless: {printable(note)}") for note in plan.recipe.notes]
    return [*warnings, *rollout, *changes, *notes]


def changes_lines(changes: Changes) -> list[Line]:
    """Return the lines of changes whose effects are not known yet."""
    return _lines(plan_text(changes, {}))


def _lines(text: str) -> list[Line]:
    network, *body = text.splitlines()
    # Effects begin with `!`. The last line has the totals, and stays last.
    rows = [network, *sorted(body[:-1], key=lambda row: not row.startswith("  ! "))]
    return [*map(with_tone, rows), *(line((total, Tone.STRONG)) for total in body[-1:])]
