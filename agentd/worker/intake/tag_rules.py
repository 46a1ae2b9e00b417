"""Finds the calls that a cancellation by tags concerns, before their tags are on record."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.tags import arriving_tags
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.calls.tag_requests import TagRule, digest, rules_in, spared_runs
from flowctl.model.networks.flow import Argument


def _as_applied(_call: ActiveCall) -> Sequence[Argument]:
    """Return no parameters, so that those of the applied task count."""
    return ()


class TagRules:
    """The rules that a worker has read, and the calls that have matched one."""

    def __init__(self) -> None:
        self.newest: datetime | None = None
        """The time of the last rule; no later message needs a check."""
        self.matched: set[tuple[str, datetime | None]] = set()
        """Messages by ID and time of the send: a later send with the same key has the same ID."""
        self._by_digest = defaultdict[str, list[TagRule]](list)
        self._spared: set[tuple[datetime, str]] = set()

    def take(self, keys: Iterable[str]) -> None:
        """Add the rules among keys of the table `dropped`."""
        rules = rules_in(keys)
        self._spared |= spared_runs(rules)
        for rule in rules:
            self._by_digest[min(rule.digests)].append(rule)
            self.newest = max(rule.at, self.newest or rule.at)

    def clear(self) -> None:
        """Forget all rules."""
        self.newest = None
        self.matched.clear()
        self._by_digest.clear()
        self._spared.clear()

    def match(
        self,
        calls: Iterable[ActiveCall],
        parameters_of: Callable[[ActiveCall], Sequence[Argument]] = _as_applied,
    ) -> None:
        """Add those of these calls to `matched` that a rule cancels."""
        if self.newest is None:
            return
        for call in calls:
            message = call.message
            if message.sent_at is None or message.sent_at >= self.newest:
                continue
            # Other steps may end with a step, so the scheduler decides, which sees the whole run.
            if message.canvas or message.cleans_up or message.plug == RESULT_PLUG:
                continue
            rows = arriving_tags(call, parameters_of(call))
            tags = {(name, given or from_input) for _, name, given, from_input, *_ in rows}
            if self._cancels(call, message.sent_at, tags):
                self.matched.add((message.id, message.sent_at))

    def _cancels(self, call: ActiveCall, sent_at: datetime, tags: set[tuple[str, str]]) -> bool:
        names = {digest(alias, value): name for name, value in tags for alias in (name, "")}
        for rule in (rule for known in names for rule in self._by_digest.get(known, ())):
            is_in_scope = rule.network in ("", call.route.network) and sent_at < rule.at
            if not is_in_scope or (rule.at, call.message.run_id) in self._spared:
                continue
            if rule.digests <= names.keys():
                selected = {names[known] for known in rule.digests}
                values = {digest(name, value) for name, value in tags if name in selected}
                # With another value of a tag, the call is also the work of someone else.
                if rule.is_forced or len(values) <= len(rule.digests):
                    return True
        return False
