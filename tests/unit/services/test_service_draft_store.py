"""Drafts that several cockpits of one user have open."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.errors import Conflict
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.services.editing.draft_store import DraftStore
from tests.support.stores import shop


def with_description(draft: Draft, text: str) -> Draft:
    parse, *others = draft.spec.processors
    spec = replace(draft.spec, processors=(replace(parse, description=text), *others))
    return drafted.record_edit(draft, spec, text)


def test_ending_a_draft_keeps_the_newer_one_of_another_cockpit(tmp_path: Path) -> None:
    draft = with_description(drafted.begin(shop(), 3), "Read.")
    DraftStore(tmp_path).keep(draft)
    office, home = DraftStore(tmp_path), DraftStore(tmp_path)
    newer = with_description(draft, "Read orders.")
    home.keep(newer)
    office.discard("shop")
    for store in (office, DraftStore(tmp_path)):
        assert [step.summary for step in store.all()["shop"].steps] == ["Read.", "Read orders."]
    home.keep(with_description(newer, "Read all orders."))
    home.discard("shop")
    assert (home.all(), list(tmp_path.iterdir())) == ({}, [])


def test_a_draft_that_another_cockpit_ended_is_reported(tmp_path: Path) -> None:
    draft = with_description(drafted.begin(shop(), 3), "Read.")
    DraftStore(tmp_path).keep(draft)
    office, home = DraftStore(tmp_path), DraftStore(tmp_path)
    office.discard("shop")
    with pytest.raises(Conflict, match="another cockpit applied or discarded the draft"):
        home.keep(with_description(draft, "Read orders."))
    assert not home.all()


def test_a_draft_that_was_never_saved_can_be_discarded(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    store = DraftStore(tmp_path / "file" / "drafts")
    store.discard("shop")
    assert not store.all()
