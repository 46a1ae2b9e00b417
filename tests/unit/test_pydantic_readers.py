"""Tables of SQLModel, and fields with two names, arrive converted and checked wherever they are."""

import json
from datetime import UTC, datetime
from typing import Annotated

import jsonschema_rs
import pydantic
import pytest
import sqlmodel
from pydantic import AliasChoices, AliasGenerator, AliasPath, BaseModel, Field
from sqlalchemy.orm.exc import DetachedInstanceError
from sqlmodel import Relationship, Session, SQLModel
from typing_extensions import TypedDict

from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.unset_marks import unmarked
from flowctl.portable.tasks.signatures import schema_of

DUE = datetime(2030, 1, 1, tzinfo=UTC)


def arrival(annotation, value):
    both_ways = converter(annotation)
    written = json.loads(json.dumps(both_ways.dump(value)))
    jsonschema_rs.validate(schema_of(both_ways), unmarked(written))
    return both_ways.load(written)


class Order(SQLModel, table=True):
    id: int = sqlmodel.Field(primary_key=True)
    count: int = sqlmodel.Field(gt=0)
    due: datetime
    note: str | None = None


class Team(SQLModel, table=True):
    id: int | None = sqlmodel.Field(default=None, primary_key=True)
    members: list[Member] = Relationship()


class Member(SQLModel, table=True):
    id: int | None = sqlmodel.Field(default=None, primary_key=True)
    team_id: int | None = sqlmodel.Field(default=None, foreign_key="team.id")


class Batch(BaseModel):
    orders: list[Order]
    first: Order | None = None

    @pydantic.model_validator(mode="after")
    def is_of_this_century(self):
        assert all(order.due.year > 2000 for order in self.orders)
        return self


class Page(SQLModel):
    batch: Batch


@pytest.fixture
def session():
    engine = sqlmodel.create_engine("sqlite://")
    SQLModel.metadata.create_all(engine)
    with Session(engine) as opened:
        yield opened
    engine.dispose()


@pytest.mark.parametrize(
    ("annotation", "wrap", "unwrap"),
    [
        (Order, lambda order: order, lambda order: order),
        (list[Order], lambda order: [order], lambda orders: orders[0]),
        (Annotated[list[Order], Field(min_length=1)], lambda order: [order], lambda all_: all_[0]),
        (Batch, lambda order: {"orders": [order]}, lambda batch: batch.orders[0]),
        (Page, lambda order: {"batch": {"orders": [order]}}, lambda page: page.batch.orders[0]),
    ],
)
def test_a_table_is_converted_and_checked(annotation, wrap, unwrap):
    given = {"id": 1, "count": "12", "due": "2030-01-01T00:00:00Z"}
    load = converter(annotation).load
    order = unwrap(arrival(annotation, load(wrap(given))))
    assert (order.count, order.due, order.model_fields_set) == (12, DUE, set(given))
    with pytest.raises(Mismatch, match="count: Input should be greater than 0"):
        load(wrap({**given, "count": 0}))


def test_a_new_row_can_be_stored_and_an_expired_one_is_sent_whole(session):
    order = arrival(Order, Order(count=2, due=DUE))
    session.add(order)
    session.commit()
    assert arrival(Order, order).model_dump(exclude={"due"}) == {"id": 1, "count": 2, "note": None}
    session.commit()
    session.close()
    with pytest.raises(Mismatch, match="not bound to a Session"):
        arrival(Order, order)


def test_a_row_that_the_sender_has_not_validated_is_refused_if_it_would_change():
    with pytest.raises(Mismatch, match="count: '12' would arrive as 12; create the row with"):
        arrival(Order, Order(id=1, count="12", due=DUE))
    with pytest.raises(Mismatch, match="count: Input should be a valid integer"):
        arrival(Order, Order(id=1, count="many", due=DUE))


def test_related_rows_never_arrive_as_none(session):
    assert arrival(Team, Team()).members == []
    team = Team(members=[Member()])
    with pytest.raises(Mismatch, match=r"Team\.members is a relationship"):
        arrival(Team, team)

    session.add(team)
    session.commit()
    arrived = arrival(Team, team)
    with pytest.raises(DetachedInstanceError):
        len(arrived.members)

    session.expunge_all()
    session.add(arrived)
    assert len(arrived.members) == 1


def test_a_table_behind_a_constructor_is_refused():
    class Own(BaseModel):
        order: Order

        def __init__(self, **fields):
            super().__init__(**fields)

    with pytest.raises(Mismatch, match="in Own would arrive unchecked"):
        converter(Own)


@pytest.mark.parametrize("kind", ["model", "sqlmodel", "dataclass", "typed dict"])
@pytest.mark.parametrize(
    ("field", "given", "written"),
    [
        (Field(serialization_alias="n"), {"count": 3}, {"n": 3}),
        (Field(validation_alias="v"), {"v": 3}, {"count": 3}),
        (Field(validation_alias="v", serialization_alias="n"), {"v": 3}, {"n": 3}),
        (Field(validation_alias=AliasPath("all", 0)), {"all": [3]}, {"count": 3}),
        (Field(validation_alias=AliasPath("count", "net")), {"count": {"net": 3}}, {"count": 3}),
        (Field(validation_alias=AliasChoices("a", AliasPath("b", 0))), {"b": [3]}, {"count": 3}),
    ],
)
@pytest.mark.slow
def test_a_field_is_read_under_both_its_names(kind, field, given, written):
    body = {"__annotations__": {"count": Annotated[int, field]}, "__module__": __name__}
    inner = {
        "model": lambda: type("Inner", (BaseModel,), body),
        "sqlmodel": lambda: type("Inner", (SQLModel,), body),
        "dataclass": lambda: pydantic.dataclasses.dataclass(type("Inner", (), body)),
        "typed dict": lambda: TypedDict("Inner", body["__annotations__"]),
    }[kind]()
    outer = pydantic.create_model("Outer", parts=(list[inner], ...))
    both_ways = converter(outer)
    value = both_ways.load({"parts": [given]})
    jsonschema_rs.validate(schema_of(both_ways), {"parts": [given]})
    assert both_ways.dump(value) == {"parts": [written]}
    assert arrival(outer, value) == value
    with pytest.raises(Mismatch, match="Field required"):
        both_ways.load({"parts": [{}]})


def test_generated_names_and_unset_fields():
    class Tree(BaseModel, alias_generator=AliasGenerator(serialization_alias=str.upper)):
        model_config = {"extra": "forbid"}
        type: str
        children: list[Tree] = []

    tree = Tree(type="oak", children=[Tree(type="acorn")])
    assert arrival(Tree, tree).model_dump(exclude_unset=True) == tree.model_dump(exclude_unset=True)
