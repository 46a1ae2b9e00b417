"""A planned change of a network, with what its checks have found."""

from collections.abc import Iterable

import msgspec

from flowctl.errors import FlowError
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.rollouts import PlannedRollout, Rollout
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.snapshots import CodeChange
from flowctl.model.networks.words import Words, words_for
from flowctl.model.summaries import AffectedWork
from flowctl.recipe.changes.diff import Changes
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.env_files import EnvFiles
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.recipe.changes import canary_changes


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The changes that applying a recipe makes to a network at a given revision."""

    recipe: Recipe
    revision: int | None
    """The revision of the network that the plan was made from; None if there is no network."""
    changes: Changes
    waiting: dict[QueueName, int]
    """Number of messages in each queue that loses its consumer; they stay there."""
    origin: Origin = Origin.EDIT
    is_forced: bool = False
    """Whether it may do what `waiting_work.py` and `risky_changes.py` refuse."""
    is_reversal: bool = False
    """Whether it is an undo or a redo, which needs the rights of the change that it reverses."""
    affected: tuple[AffectedWork, ...] = ()
    """The work of changed processors, if `recipes.with_affected` counted it."""
    warnings: tuple[str, ...] = ()
    """What is valid, but may not be what the user expects."""
    informative: tuple[str, ...] = ()
    """Those of `warnings` that no change of the recipe avoids; `--strict` accepts them."""
    env_files: EnvFiles | None = None
    stable: NetworkSpec | None = None
    """The network that `changes` begin with; during a rollout its stable version, or its trial."""
    canary: PlannedRollout | None = None
    replaces: Rollout | None = None
    """The running canary, which applying the plan withdraws."""
    continues: Rollout | None = None
    """The running canary, if the plan has the same files and so no changes."""
    refusals: tuple[FlowError, ...] = ()
    """Why it cannot be applied."""
    is_checked: bool = False
    """Whether `refusals` include all that `release_checks.enforce` would raise."""
    live_commit: str | None = None
    """The commit that `older_commits.review` has found live; empty for none."""
    code: tuple[CodeChange, ...] | None = None
    """The changed files, if this is a comparison of two versions."""

    @property
    def has_effect(self) -> bool:
        """Whether applying it changes the network, or ends a canary."""
        return self.changes.new or not self.changes.is_empty or self.replaces is not None

    @property
    def has_code_in_place(self) -> bool:
        """Whether its new code is in a folder of the hosts, which no version identifies."""
        specs = (change.after for change in canary_changes.new_code(self.changes))
        return any(isinstance(spec, ProcessorSpec) and spec.source.is_in_place for spec in specs)

    def with_warning(self, text: str) -> Plan:
        """Return the plan with a further warning."""
        return msgspec.structs.replace(self, warnings=(*self.warnings, text))

    def with_warnings(self, texts: Iterable[str]) -> Plan:
        """Return the plan with those of some warnings that it lacks."""
        added = [text for text in texts if text not in self.warnings]
        return msgspec.structs.replace(self, warnings=(*self.warnings, *added))

    def with_notice(self, text: str) -> Plan:
        """Return the plan with a further warning, which `--strict` accepts."""
        informative = (*self.informative, text)
        return msgspec.structs.replace(self.with_warning(text), informative=informative)

    def with_refusal(self, refusal: FlowError) -> Plan:
        """Return the plan with a further reason why it cannot be applied."""
        return msgspec.structs.replace(self, refusals=(*self.refusals, refusal))

    def refuse(self) -> None:
        """Raise the first refusal, if there is one."""
        for refusal in self.refusals:
            raise refusal

    @property
    def words(self) -> Words:
        """The words of the user of the network, also if the plan removes all its tasks."""
        removals = (
            () if self.changes.of("processor", "add") else self.changes.of("processor", "remove")
        )
        removed = [change.before for change in removals if isinstance(change.before, ProcessorSpec)]
        return words_for([*self.recipe.spec.processors, *removed])

    @property
    def subject(self) -> str:
        """The network in the words of its user, such as `app shop`."""
        return f"{self.words.network} {self.changes.network}"
