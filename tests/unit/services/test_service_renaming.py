"""What a new name of a processor or network keeps, and where it is refused."""

import pytest

from flowctl.errors import Conflict, InvalidInput, Refused
from flowctl.model.networks.secret import SecretReference
from flowctl.services import change_log
from flowctl.services.access import secret_values
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import renaming, undo, versions
from flowctl.services.secret_keys import PrivateKeys
from tests.support.stores import apply, processor, shop


@pytest.fixture
def me(control: Control) -> Control:
    apply(control.store, shop())
    return control.for_user("cli", "flowctl test")


def secret(control: Control, network: str) -> str:
    """Decrypt the secret of a network as an agent does."""
    (found,) = control.store.secrets.list_secrets(network)
    return PrivateKeys(control.settings.secret_keys).decrypt(found)


def test_secrets_can_be_read_under_the_new_name(me: Control) -> None:
    secret_values.set_value(me, "shop/key", "green tea")
    renaming.rename_network(me, "shop", "market")
    assert secret(me, "market") == "green tea"
    undo.undo(me)
    assert secret(me, "shop") == "green tea"


def test_a_host_without_the_key_does_not_rename_secrets(me: Control) -> None:
    secret_values.set_value(me, "shop/key", "green tea")
    me.settings.secret_keys.unlink()
    with pytest.raises(Refused) as raised:
        renaming.rename_network(me, "shop", "market")
    assert "cannot be decrypted on this host" in raised.value.message
    assert [network.name for network in me.store.flows.networks()] == ["shop"]


def test_earlier_versions_and_changes_follow(me: Control) -> None:
    processors.scale(me, "shop/store", "+1")
    renaming.rename_processor(me, "shop/store", "depot")
    renaming.rename_network(me, "shop", "market")
    actions = [entry.action for entry in change_log.history(me, "market")]
    assert actions == ["rename", "rename", "scale"]
    old = versions.spec(me, versions.address(me, "market@1"))
    assert old is not None
    assert [(item.name, item.concurrency) for item in old.processors] == [
        ("parse", 1),
        ("store", 3),
    ]
    undo.undo(me, change_log.history(me, "market")[1].id)
    assert [item.name for item in me.store.flows.processors("market")] == ["parse", "store"]
    undo.undo(me, change_log.history(me, "market")[-1].id)
    assert processors.find(me, "market/store").spec.concurrency == 2


def test_an_invalid_or_used_name_is_refused(me: Control) -> None:
    apply(me.store, shop(name="other"))
    for name in ("2nd", "a.b", ""):
        with pytest.raises(InvalidInput):
            renaming.rename_processor(me, "shop/store", name)
        with pytest.raises(InvalidInput):
            renaming.rename_network(me, "shop", name)
    with pytest.raises(Conflict):
        renaming.rename_processor(me, "shop/store", "parse")
    with pytest.raises(Conflict):
        renaming.rename_network(me, "shop", "other")


def test_a_secret_reference_is_kept(me: Control) -> None:
    spec = processor("pay", "run", env={"KEY": SecretReference(secret="key")})
    apply(me.store, shop(processors=(*shop().processors, spec)))
    renaming.rename_processor(me, "shop/pay", "bill")
    assert processors.find(me, "shop/bill").spec.secrets() == {"key"}
