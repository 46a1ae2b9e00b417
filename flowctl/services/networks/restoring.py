"""Makes an earlier version of a network, or of one processor, the present one."""

from msgspec import structs

from flowctl.base.text.formatting import first_of
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.commit import Checkout
from flowctl.model.networks.file_variables import ALL
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.changes.diff import with_edited
from flowctl.services.control import Control
from flowctl.services.networks import versions
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.versions import VersionAddress, require_existing, versioned_address
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.recipe.changes import operator_changes
lazy from flowctl.services.networks import (
    applying,
    network_edits,
    renaming,
    rollbacks,
    stable_versions,
    waiting_work,
)
lazy from flowctl.services.sources import env_secrets, former_variables


def plan(control: Control, text: str, *, force: bool = False) -> Plan:
    """Plan to make a version of a network, or of one processor, the present one.

    If that undoes a release, what operators have changed since stays. With `force`, it may remove
    sockets and plugs for which work still waits, and use secrets that may have been rotated.

    Raises:
        NotFound: there is no such version, or it has expired.
        RecipeError: the network would be invalid.
        Refused: the version would lack a variable.
    """
    version_address = versioned_address(control, text)
    target = require_existing(versions.spec(control, version_address), version_address)
    number = version_address.number or 0
    later = rollbacks.changes_after(control, target.name, number)
    # Otherwise the user means to undo just the changes of operators.
    is_rollback = any(rollbacks.is_release(control, e) for e in later if not _is_renaming(e))
    kept = list[operator_changes.Field]()

    def change(present: NetworkSpec) -> NetworkSpec:
        version = target
        if version_address.processor:
            version = network_edits.with_processor_restored(target.processors[0])(present)
        if not (is_rollback and present.processors):
            return version

        fields = rollbacks.set_by_operators(control, present, later)
        fields += rollbacks.secrets_of_today(control, present, version.processors)
        if fields:
            version, kept[:] = operator_changes.kept_in_version(version, fields)
        return version

    planned = network_edits.edit(
        control,
        version_address.network,
        change,
        may_create=not version_address.processor,
        origin=Origin.VERSION,
    )
    recipe = structs.replace(planned.recipe, checkout=_restored_checkout(control, version_address))
    planned = structs.replace(planned, recipe=recipe)
    planned = _with_variables(control, planned, version_address, force=force)
    if names := [*dict.fromkeys(map(str, kept))]:
        planned = planned.with_notice(f"changed since, and kept: {first_of(names, 10)}")
    if force:
        planned = waiting_work.forced(control, planned)

    if rollout := stable_versions.rollout_of(control, target.name, number):
        text = f"{version_address} has the code of canary {rollout.name}, which was not promoted"
        return planned.with_warning(text)
    return planned


def _is_renaming(entry: Entry) -> bool:
    return any(difference.kind == renaming.KIND for difference in entry.differences)


def _with_variables(
    control: Control, planned: Plan, version_address: VersionAddress, *, force: bool
) -> Plan:
    """Return a plan that brings back the variables which releases have removed since a version."""
    spec, files = planned.recipe.spec, planned.env_files
    if files is None or planned.stable is None:
        return planned

    # The values that an earlier release has kept in the version are not stored as secrets yet.
    processors = tuple(env_secrets.with_values(one, files) for one in spec.processors)
    restored = structs.replace(spec, processors=processors)
    number = version_address.number or 0
    files.restored = former_variables.plan(control, planned.stable, restored, number, force=force)
    if not files.restored:
        return planned

    edited = files.edited()
    for change in planned.changes.of("processor"):
        edited[change.name] = tuple(dict.fromkeys((*edited.get(change.name, ()), *change.edited)))
    changes = with_edited(planned.changes, spec, {name: one for name, one in edited.items() if one})

    names = sorted({name for of_file in files.restored.values() for name in of_file})
    text = "the former variables of the env files" if ALL in names else first_of(names, 10)
    return structs.replace(planned, changes=changes).with_notice(f"brought back: {text}")


def _restored_checkout(control: Control, version_address: VersionAddress) -> Checkout | None:
    """Return the commit of a version; with one processor of it, the live commit, as modified."""
    if version_address.processor:
        live = control.store.journal.live_checkout(version_address.network)
        return live and structs.replace(live, is_dirty=True)
    changed = control.store.journal.since_version(
        version_address.network, version_address.number or 0
    )[1]
    return changed[-1].checkout if version_address.number else None


def restore(control: Control, text: str) -> Plan:
    """Make a version of a network or processor the present one, and return what changed."""
    planned = plan(control, text)
    applying.carry_out(with_restore_comment(control, text), [planned], "restore")
    return planned


def with_restore_comment(control: Control, text: str, comment: str = "") -> Control:
    """Return the control for a restore; without a comment, it names the restored version."""
    return control.with_comment(comment or f"restored {versioned_address(control, text)}")
