"""Finds the calls that a cancellation by tags concerns, before their tags are on record.

A rule concerns the runs that began before it. For the first call of a run, and for a call that was
sent before the rule, the message shows that. Any other call with the tags gets a `TagCheck`, and
waits for the committer (`commit/tag_checks.py`). So does a step, since others may end with it.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime

from agentd.worker.call.active_call import ActiveCall, TagCheck
from agentd.worker.call.tags import arriving_tags
from flowctl.model.calls.messages import RESULT_PLUG, Message
from flowctl.model.calls.tag_requests import WITHHELD_PREFIX, TagRule, digest, rules_in, spared_runs
from flowctl.model.networks.flow import Argument


def _as_applied(_call: ActiveCall) -> Sequence[Argument]:
    """Return no parameters, so that those of the applied task count."""
    return ()


class TagRules:
    """The rules that a worker has read, and the calls that have matched one."""

    def __init__(self) -> None:
        self.newest: datetime | None = None
        """The time of the last rule; no later run needs a check."""
        self.matched: set[tuple[str, datetime | None]] = set()
        """Messages by ID and time of the send: a later send with the same key has the same ID."""
        self.withheld: set[str] = set()
        """The calls that must not start, although they have no tags themselves."""
        self._by_digest = defaultdict[str, list[TagRule]](list)
        self._spared: set[tuple[datetime, str]] = set()

    def take(self, keys: Sequence[str]) -> None:
        """Add the rules among keys of the table `dropped`."""
        self.withheld |= {
            key.partition(WITHHELD_PREFIX)[2] for key in keys if WITHHELD_PREFIX in key
        }

        rules = rules_in(keys)
        self._spared |= spared_runs(rules)
        for rule in rules:
            self._by_digest[min(rule.digests)].append(rule)
            self.newest = max(rule.at, self.newest or rule.at)

    def clear(self) -> None:
        """Forget all rules."""
        self.newest = None
        self.matched.clear()
        self.withheld.clear()
        self._by_digest.clear()
        self._spared.clear()

    def match(
        self,
        calls: Iterable[ActiveCall],
        parameters_of: Callable[[ActiveCall], Sequence[Argument]] = _as_applied,
    ) -> None:
        """Add those of these calls to `matched` that a rule cancels, and mark those that it may."""
        if self.newest is None:
            return

        for call in calls:
            message = call.message
            if not (message.tags or call.route.socket.spec.tags):
                continue
            if message.cleans_up or message.plug == RESULT_PLUG:
                continue
            if _starts_run_after(message, self.newest):
                continue

            rows = arriving_tags(call, parameters_of(call))
            tags = {(name, given or from_input) for _, name, given, from_input, *_ in rows}
            self._apply(call, self._rules_for(call, tags))

    def _apply(self, call: ActiveCall, rules: set[TagRule]) -> None:
        message = call.message
        sent_at = message.sent_at
        if sent_at and not message.canvas and any(sent_at < rule.at for rule in rules):
            self.matched.add((message.id, sent_at))
        elif call.tag_check is None or call.tag_check.rules != rules:
            call.tag_check = TagCheck(rules) if rules else None

    def _rules_for(self, call: ActiveCall, tags: set[tuple[str, str]]) -> set[TagRule]:
        """Return the rules that cancel a call with these tags, if its run is old enough."""
        names = {digest(alias, value): name for name, value in tags for alias in (name, "")}
        rules = set()
        for rule in (rule for known in names for rule in self._by_digest.get(known, ())):
            if rule.network not in ("", call.route.network) or not rule.digests <= names.keys():
                continue
            is_spared = (rule.at, call.message.run_id) in self._spared
            if is_spared or _starts_run_after(call.message, rule.at):
                continue

            selected = {names[known] for known in rule.digests}
            values = {digest(name, value) for name, value in tags if name in selected}
            # With another value of a tag, the call is also the work of someone else.
            if rule.is_forced or len(values) <= len(rule.digests):
                rules.add(rule)
        return rules


def _starts_run_after(message: Message, at: datetime) -> bool:
    is_first = str(message.id) == message.run_id
    return is_first and message.sent_at is not None and message.sent_at >= at
