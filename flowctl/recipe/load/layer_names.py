"""The name of a recipe that is merged from several layers, as a command line has it.

`Recipe.source` has this name, and the database stores it as `Network.recipe`.
"""

from collections.abc import Iterable

_SEPARATOR = " -f "
_FILE_ENDINGS = (".yaml", ".yml", ".json")


def join_layer_names(names: Iterable[str]) -> str:
    """Return the name of merged layers, such as `shop:app -f production.yaml`."""
    return _SEPARATOR.join(names)


def split_layer_names(source: str) -> list[str]:
    """Return the application or file of a recipe, and then the files that refine it.

    The command line of Celery may contain `-f` too.

    >>> split_layer_names("shop:app -f live.yaml")
    ['shop:app', 'live.yaml']
    >>> split_layer_names("--celery celery worker -f log")
    ['--celery celery worker -f log']
    """
    first, *others = source.split(_SEPARATOR)
    is_merged = all(other.endswith(_FILE_ENDINGS) for other in others)
    return [first, *others] if is_merged else [source]
