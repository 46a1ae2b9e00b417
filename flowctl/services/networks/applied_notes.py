"""What is left to do after a plan was applied."""

from collections.abc import Iterator

from flowctl.base.text.formatting import first_of, plural
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.naming import plug_queue
from flowctl.services.control import Control
from flowctl.services.networks.plans import Plan
from flowctl.services.sources.env_files import SHELL, VARIABLES
lazy from flowctl.services.access import secret_values


def of_waiting_messages(planned: Plan) -> Iterator[str]:
    """Yield what becomes of the messages whose consumer has changed."""
    spec = planned.recipe.spec
    targets = {plug_queue(spec.name, plug): plug.target for plug in spec.plugs}
    for queue, count in planned.waiting.items():
        if queue in targets:
            yield (
                f"{plural(count, 'message')} in {queue} will go to its new target, {targets[queue]}"
            )
        else:
            yield f"{plural(count, 'message')} left in {queue}: flowctl queue move {queue} OTHER"


def of_secrets(control: Control, planned: Plan) -> Iterator[str]:
    """Yield the secrets that have no value."""
    if any(spec.network or spec.all_secrets() for spec in planned.recipe.spec.processors):
        for secret in secret_values.missing_secrets(control, planned.changes.network):
            yield f"secret {secret} has no value: flowctl secret set {secret}"


def of_edited_files(planned: Plan) -> Iterator[str]:
    """Yield the files in place whose change replaces executors."""
    for change in planned.changes.changes:
        files = [file for file in change.edited if file not in (SHELL, VARIABLES)]
        if files and not (isinstance(change.after, ProcessorSpec) and change.after.source.snapshot):
            yield f"changed on disk since {change.name} loaded it: {first_of(files)}"
