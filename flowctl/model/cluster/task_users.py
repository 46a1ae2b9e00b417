"""The users of a host as which its agent runs the code of processors."""

from msgspec import Struct

from flowctl.model.networks.flow import ProcessorSpec, SourceKind
from flowctl.model.networks.nodes import SOURCELESS


def is_built_in(spec: ProcessorSpec) -> bool:
    """Return whether a processor runs only code of flowctl, as a plain gate does."""
    if spec.type not in SOURCELESS or spec.container.image:
        return False
    return spec.source.kind is SourceKind.CODE and not spec.source.code


class TaskUsers(Struct, frozen=True, kw_only=True):
    """The settings `allowed_users` and `require_run_as` of an agent."""

    allowed: tuple[str, ...] = ()
    is_required: bool = False
    of_agent: str = ""
    """The user of the agent."""

    def user_of(self, spec: ProcessorSpec) -> str:
        """Return the user as which a processor would run; empty for that of the agent.

        A built-in one gets no `run_as` from its network, although its variables could load code.
        """
        if self.is_required and is_built_in(spec):
            return spec.run_as or self.allowed[0]
        return spec.run_as

    def accepts(self, spec: ProcessorSpec) -> bool:
        """Return whether the agent runs a processor.

        With a required user it runs no container, which could mount the files of the agent.
        """
        if self.is_required:
            return not spec.container.image and self.user_of(spec) in self.allowed
        return not spec.run_as or spec.run_as in (self.of_agent, *self.allowed)
