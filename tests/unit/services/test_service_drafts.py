"""Drafts are kept in files, applied as one change, and merged with the changes of other users."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from flowctl.base.config.settings import load
from flowctl.errors import Conflict, InvalidInput, Misconfigured, NotFound
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec, SourceKind
from flowctl.recipe.editing import draft as drafted
from flowctl.recipe.editing.draft import Draft
from flowctl.recipe.editing.draft_edits import with_functions, with_processor
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.editing import drafts
from flowctl.services.editing.draft_store import DraftStore, folder_of
from flowctl.services.networks import networks, recipes, undo
from flowctl.services.networks.network_edits import without_processor
from tests.support import screen


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    with screen.home(tmp_path / "home") as made:
        made.apply(screen.shop())
        yield made.control.for_user("test", "flowctl apply -")


def begin_draft(control: Control) -> Draft:
    return drafted.begin(*recipes.present(control, "shop"))


def addition_edit(name: str) -> drafts.Edit:
    source = drafts.typed_code(name, "def run(x): return x\n")
    spec = with_functions(ProcessorSpec(name=name, source=source), ["run"])
    return lambda network: with_processor(network, spec)


def test_a_draft_is_one_change_in_the_history(control: Control) -> None:
    draft = drafts.edit(begin_draft(control), "add tax", addition_edit("tax"))
    draft = drafts.edit(draft, "add fee", addition_edit("fee"))
    draft = drafts.edit(draft, "delete mail", without_processor("mail"))
    before = recipes.present(control, "shop")[0]
    planned = drafts.plan(control, draft)
    assert "4 added, 0 changed, 3 removed" in drafts.apply(control, planned)
    assert recipes.present(control, "shop")[0] == draft.spec
    (entry,) = undo.undo(control)
    assert entry.action == "apply"
    assert recipes.present(control, "shop")[0] == before


def test_a_new_network_is_created(control: Control) -> None:
    draft = drafts.edit(drafted.begin(NetworkSpec(name="new")), "add tax", addition_edit("tax"))
    drafts.apply(control, drafts.plan(control, draft))
    assert recipes.present(control, "new")[0] == draft.spec


def test_a_change_in_the_meantime_is_merged_or_refused_with_the_difference(
    control: Control,
) -> None:
    parse = processors.find(control, "shop/parse").spec
    draft = drafts.edit(
        begin_draft(control),
        "scale",
        lambda spec: with_processor(spec, replace(parse, concurrency=5)),
    )
    processors.scale(control, "shop/store", "7")
    drafts.apply(control, drafts.plan(control, draft))
    assert [
        processors.find(control, f"shop/{name}").spec.concurrency for name in ("parse", "store")
    ] == [
        5,
        7,
    ]
    draft = drafts.edit(
        begin_draft(control),
        "scale",
        lambda spec: with_processor(spec, replace(parse, concurrency=6)),
    )
    processors.scale(control, "shop/parse", "8")
    with pytest.raises(Conflict, match="processor parse concurrency 5 > 8"):
        drafts.plan(control, draft)


def test_a_change_after_the_plan_is_refused(control: Control) -> None:
    planned = drafts.plan(
        control, drafts.edit(begin_draft(control), "add tax", addition_edit("tax"))
    )
    processors.scale(control, "shop/store", "7")
    with pytest.raises(Conflict):
        drafts.apply(control, planned)


def test_the_draft_of_a_deleted_network_is_not_applied(control: Control) -> None:
    draft = drafts.edit(begin_draft(control), "add tax", addition_edit("tax"))
    networks.delete(control, "shop", force=True)
    with pytest.raises(NotFound, match="shop"):
        drafts.plan(control, draft)


def test_a_draft_survives_its_cockpit_until_it_is_applied(control: Control) -> None:
    folder = folder_of(control.settings)
    draft = drafts.edit(begin_draft(control), "add tax", addition_edit("tax"))
    DraftStore(folder).keep(draft)
    (file,) = folder.iterdir()
    assert file.stat().st_mode & 0o077 == 0
    later = DraftStore(folder)
    assert later.all()["shop"].spec == draft.spec
    drafts.apply(control, drafts.plan(control, draft))
    assert drafts.follow(later, *recipes.present(control, "shop")) is None
    assert not DraftStore(folder).all()


def test_a_draft_follows_its_network(control: Control) -> None:
    store = DraftStore()
    draft = drafts.edit(begin_draft(control), "add tax", addition_edit("tax"))
    store.keep(draft)
    assert drafts.follow(store, draft.base, draft.revision) is draft
    processors.scale(control, "shop/store", "7")
    followed = drafts.follow(store, *recipes.present(control, "shop"))
    assert followed is store.of("shop")
    assert followed is not None
    assert {item.name: item.concurrency for item in followed.spec.processors}["store"] == 7
    assert drafted.summarize_counts(followed.changes) == "1 processor added"


def test_two_cockpits_do_not_overwrite_each_other(control: Control) -> None:
    folder = folder_of(control.settings)
    first, second = DraftStore(folder), DraftStore(folder)
    draft = begin_draft(control)
    theirs = drafts.edit(draft, "add tax", addition_edit("tax"))
    first.keep(theirs)
    with pytest.raises(Conflict, match="another cockpit"):
        second.keep(drafts.edit(draft, "add fee", addition_edit("fee")))
    assert second.all()["shop"].spec == theirs.spec
    second.keep(drafts.edit(theirs, "add fee", addition_edit("fee")))


def test_each_cluster_has_its_own_drafts(tmp_path: Path) -> None:
    home = {"FLOWCTL_HOME": str(tmp_path)}
    broker = {"FLOWCTL_BROKER": "amqp://h/v"}
    folders = {
        folder_of(load({**home, **more}))
        for more in (
            {},
            {"FLOWCTL_STATE": "postgresql://ana:secret@h/one", **broker},
            {"FLOWCTL_STATE": "postgresql://ana:other@h/one", **broker},
            {"FLOWCTL_STATE": "postgresql://h/two", **broker},
        )
    }
    assert len(folders) == 3


def test_a_draft_that_cannot_be_saved_is_kept_in_memory(control: Control, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    store, draft = DraftStore(tmp_path / "file" / "drafts"), begin_draft(control)
    with pytest.raises(Misconfigured, match="cannot save the draft"):
        store.keep(draft)
    assert store.of("shop") is draft


def test_a_file_is_imported_as_python_does(tmp_path: Path) -> None:
    package = tmp_path / "shop" / "orders"
    package.mkdir(parents=True)
    for folder in (package, package.parent):
        (folder / "__init__.py").write_text("")
    (package / "price.py").write_text("def total(order): pass\n")
    (tmp_path / "loose.py").write_text("def run(): pass\n")
    (tmp_path / "not-a-name.py").write_text("")
    source = drafts.file_code(str(package / "price.py"))
    assert (source.kind, source.path, source.module) == (
        SourceKind.PATH,
        str(tmp_path),
        "shop.orders.price",
    )
    assert drafts.code_of(source) == "def total(order): pass\n"
    assert drafts.file_code(f"{tmp_path}/loose.py").module == "loose"
    for wrong in ("missing.py", "not-a-name.py", "shop"):
        with pytest.raises(InvalidInput):
            drafts.file_code(f"{tmp_path}/{wrong}")
