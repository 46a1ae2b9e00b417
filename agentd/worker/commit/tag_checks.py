"""Decides whether a cancellation by tags stops a call that got the tags later, as from a result.

`intake/tag_rules.py` selects these calls. The first call of the run shows whether the run is older
than the cancellation.
"""

from collections.abc import Sequence

from agentd.worker.call.active_call import ActiveCall, TagCheck
from agentd.worker.call.tags import arriving_tags
from agentd.worker.intake.cancellations import CANCELLED
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.tag_requests import WITHHELD, TagRule
from flowctl.model.calls.tags import Selector
from flowctl.services.control import Control
lazy from flowctl.planning import tagged_calls
lazy from flowctl.services.runs import sibling_steps


def answer_tag_checks(control: Control, checks: Sequence[tuple[ActiveCall, TagCheck]]) -> None:
    """Set the answer of each check."""
    for call, check in checks:
        check.refusal = _refusal(control, call, check.rules)
        check.is_answered = True


def _refusal(control: Control, call: ActiveCall, candidates: set[TagRule]) -> Failure | None:
    requests = control.store.traffic.tag_requests
    message = call.message
    began = requests.run_starts([message.run_id]).get(message.run_id)
    began = began or message.sent_at or call.received_at  # the run has no record, as with `track`
    if not (rules := [rule for rule in candidates if began < rule.at]):
        return None

    rows = arriving_tags(call, ())
    tags = [(name, given or from_input) for _, name, given, from_input, *_ in rows]
    if forced := [rule for rule in rules if rule.is_forced]:
        # Only the scheduler may cancel the whole run, and its request may be complete.
        requests.add([rule.request(call.route.network, tags) for rule in forced])
        return CANCELLED

    is_shared = message.canvas and _ends_other_steps(control, call, rules[0].terms(tags))
    return WITHHELD if is_shared else CANCELLED


def _ends_other_steps(control: Control, step: ActiveCall, selector: Selector) -> bool:
    """Return whether the cancellation of a step would end steps without its tags."""
    run_id = step.message.run_id
    receivers = control.store.tags.receivers(run_id)
    own: set[str] = {step.message.id}
    own |= {
        id_ for tag, id_ in receivers if any(tagged_calls.matches(tag, term) for term in selector)
    }
    others = tagged_calls.other_receivers(receivers, selector)

    layout = sibling_steps.read_layout(control, control.store.traffic.calls.run(run_id), set())
    return bool(layout.ended_with({step.message.id}, others) - (own - others))
