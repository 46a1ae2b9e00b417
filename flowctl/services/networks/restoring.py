"""Makes an earlier version of a network, or of one processor, the present one."""

from msgspec import structs

from flowctl.model.networks.commit import Checkout
from flowctl.services.control import Control
from flowctl.services.networks import versions
from flowctl.services.networks.plans import Plan
from flowctl.services.networks.versions import VersionAddress, require_existing, versioned_address
from flowctl.services.sources.planned_code import Origin
lazy from flowctl.services.networks import applying, network_edits, stable_versions, waiting_work


def plan(control: Control, text: str, *, force: bool = False) -> Plan:
    """Plan to make a version of a network, or of one processor, the present one.

    With `force`, it may remove sockets and plugs for which work still waits.

    Raises:
        NotFound: there is no such version, or it has expired.
        RecipeError: the network would be invalid.
    """
    version_address = versioned_address(control, text)
    target = require_existing(versions.spec(control, version_address), version_address)
    change: network_edits.Edit = lambda _present: target  # noqa: E731
    if version_address.processor:
        change = network_edits.with_processor_restored(target.processors[0])
    planned = network_edits.edit(
        control,
        version_address.network,
        change,
        may_create=not version_address.processor,
        origin=Origin.VERSION,
    )
    recipe = structs.replace(planned.recipe, checkout=_restored_checkout(control, version_address))
    planned = structs.replace(planned, recipe=recipe)
    if force:
        planned = waiting_work.forced(control, planned)

    if rollout := stable_versions.rollout_of(control, target.name, version_address.number or 0):
        text = f"{version_address} has the code of canary {rollout.name}, which was not promoted"
        return planned.with_warning(text)
    return planned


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
