"""What a field of a struct declares besides its name, type and default value.

`recipe.struct_keys` derives the keys of recipes from it (grammar, help, reading and writing), and
`cli.options` the options of `flowctl add` and `flowctl update`:

    timeout: Annotated[float, RecipeKey("Time limit of a call."), CommandOption()] = 0.0
"""

from functools import cache
from types import UnionType
from typing import Annotated, Any, get_args, get_origin

from msgspec import NODEFAULT, Struct, structs


class RecipeKey(Struct, frozen=True):
    """The recipe key that sets a field."""

    help: str
    format: str = ""
    """Name of a format in `recipe.scalars`, of each item of a tuple, or of the keys of a dict, and
    of its values if they are not any text; by default that of the type. A float is a duration."""
    default: str = ""
    """The default in words, where the default value does not explain itself."""
    name: str = ""
    """By default that of the field."""
    least: int = 0
    most: int = 2**31 - 1


class CommandOption(Struct, frozen=True):
    """The option of `flowctl add` and `flowctl update` that sets a field."""

    help: str = ""
    """By default that of the recipe key."""
    names: str = ""
    """Separated by blanks; by default those of the recipe key."""
    metavar: str | None = None


class DeclaredField(Struct, frozen=True):
    """A field that has a recipe key."""

    name: str
    type: Any
    """Without `None`, if the field is optional, and the base type of a `NewType`."""
    default: Any
    """`NODEFAULT` if the field is required."""
    key: RecipeKey
    option: CommandOption | None


@cache
def declared_fields(struct: type[Struct]) -> tuple[DeclaredField, ...]:
    """Return the fields of a struct that have a recipe key, in their order."""
    return tuple(
        _declared_field(field)
        for field in structs.fields(struct)
        if get_origin(field.type) is Annotated
    )


def _declared_field(field: structs.FieldInfo) -> DeclaredField:
    type_, key, *option = get_args(field.type)
    if isinstance(type_, UnionType):
        type_ = get_args(type_)[0]
    return DeclaredField(
        name=field.name,
        type=getattr(type_, "__supertype__", type_),
        default=field.default if field.default_factory is NODEFAULT else field.default_factory(),
        key=structs.replace(key, name=key.name or field.name),
        option=option[0] if option else None,
    )
