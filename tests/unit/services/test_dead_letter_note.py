"""The page of `status` names the next command if there are dead letters."""

from flowctl.features.monitoring.services import status
from flowctl.services.control import Control
from tests.support import stores


def test_dead_letters_are_noted_with_the_next_command(control: Control) -> None:
    stores.apply(control.store, stores.shop())
    dead = "shop.store.save.dead"
    assert not any("dead letter" in note for note in status.read(control).notes)
    stores.enqueue(control, [stores.outgoing("a" * 32, dead)])
    (note,) = (note for note in status.read(control).notes if "dead letter" in note)
    assert note == f"1 dead letter in {dead}; flowctl errors lists the failed calls"
