"""`APP -f FILE` gives the same network as the export of `APP` merged with `FILE`.

The files change what an export shows, which is under `processors`. `test_merging.py` has the
examples for the top level of a later file, which an export does not have.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.applications import Application
from flowctl.recipe.load.dump import dump, recipe_values
from flowctl.recipe.load.parse import parse_layers, read_layer

RESET = "!reset null"
MODULE = "{project: /shop, module: shop}"
CELERY = "{project: /shop, celery: shop}"
IMPORTED = Application(
    {
        "web": {"sockets": {"pay": {"task": "pay", "timeout": 5, "every": 60, "payload": 1}}},
        "mail": {"sockets": {"send": "send"}},
    },
    {"env": {"C": "found"}, "env_file": [{"shell": ["FOUND"], "secret": "shell-variables"}]},
    lambda _warning: None,
)
FILES = ["/shop/.env", "/shop/.env.live", "{shell: [KEY]}", "{shell: [URL]}", "{shell: [FOUND]}"]


def mapping(entries: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{key}: {value}" for key, value in entries.items()) + "}"


def listing(items: Sequence[str]) -> str:
    return f"[{', '.join(items)}]"


def some(**entries: st.SearchStrategy[str]) -> st.SearchStrategy[dict[str, str]]:
    return st.fixed_dictionaries({}, optional=entries)


def overriding(values: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    return values.map("!override {}".format)


def inherited_keys(value: str) -> dict[str, st.SearchStrategy[str]]:
    """Return the keys that the top level can have too; `value` tells where a result is from."""
    return {
        "env": st.dictionaries(st.sampled_from("ABC"), st.just(value), min_size=1).map(mapping),
        "env_file": st.lists(st.sampled_from(FILES), min_size=1, max_size=3, unique=True).map(
            listing
        ),
    }


@st.composite
def apps(draw: st.DrawFn) -> str:
    """Draw the recipe of an `App`, or of a Celery application in each of its three forms."""
    top = draw(some(**inherited_keys("top")))
    web = draw(some(**inherited_keys("own"), retry=st.just("{max: 2, backoff: 5s}")))
    web["sockets"] = draw(st.sampled_from(["{pay: {}}", "{pay: {every: 1h, timeout: 7s}}"]))
    processors = {"web": web, "mail": {"sockets": "{send: {}}"}}

    match draw(st.sampled_from(["app", "top level", "queue", "no queue"])):
        case "app":
            processors = {name: keys | {"source": MODULE} for name, keys in processors.items()}
        case "top level":
            top["source"] = CELERY
        case "queue":
            # Not `web`, because the other queues follow the changes of this one.
            processors["mail"] |= draw(some(**inherited_keys("shared"))) | {"source": CELERY}
        case "no queue":
            processors["all"] = draw(some(**inherited_keys("shared"))) | {"source": CELERY}

    written = mapping({name: mapping(keys) for name, keys in processors.items()})
    return mapping({"network": "shop", **top, "processors": written})


@st.composite
def files(draw: st.DrawFn, shown: Mapping[str, Any], value: str) -> str:
    """Draw a file for the processor `web`, whose `!reset` removes only what is `shown`."""

    def removal(names: Any) -> st.SearchStrategy[str]:
        keys = st.sampled_from(sorted(names)) if names else st.nothing()
        return keys.map(lambda name: mapping({name: RESET}))

    plain = inherited_keys(value) | {"retry": st.just("3")}
    changes = {key: values | overriding(values) for key, values in plain.items()}
    for key in changes.keys() & shown.keys():
        changes[key] |= st.just(RESET)
    changes["env"] |= removal(shown.get("env"))
    for name in map(entry_text, shown.get("env_file", ())):
        changes["env_file"] |= st.just(f"[!reset {name}]")

    pay = shown["sockets"]["pay"]
    timeout = st.just("{timeout: 9s}")
    removable = {"every", "timeout"} & {*pay} if isinstance(pay, dict) else ()
    changes["sockets"] = (timeout | overriding(timeout) | removal(removable)).map(
        lambda keys: mapping({"pay": keys})
    ) | st.just("!override {pay: {}}")

    web = mapping(draw(some(**changes)))
    if "module" in shown["source"] and draw(st.integers(0, 4)) == 4:
        whole = draw(some(**plain)) | {"source": MODULE, "sockets": "{pay: {}}"}
        web = f"!override {mapping(whole)}"
    return mapping({"processors": mapping({"web": web})})


def entry_text(file: Mapping[str, Any]) -> str:
    return file.get("path") or mapping({"shell": listing(file["shell"])})


def merged(*texts: str) -> NetworkSpec:
    layers = [read_layer(text, f"{number}.yaml", "/shop") for number, text in enumerate(texts)]
    try:
        return parse_layers(layers, discover=lambda _: IMPORTED).spec
    except RecipeError as error:
        raise AssertionError(f"{texts}: {[*map(str, error.problems)]}") from None


def effect(spec: NetworkSpec) -> dict[str, Any]:
    """Return the export, with the files that tasks get in the order in which they count."""
    processors: dict[str, Any] = recipe_values(spec)["processors"]
    for keys in processors.values():
        keys["source"].pop("snapshot", None)
        last_first = map(entry_text, reversed(keys.pop("env_file", ())))
        keys["env_file"] = list(dict.fromkeys(last_first))
    return processors


@pytest.mark.slow
@settings(max_examples=50)
@given(apps(), st.data())
def test_files_merge_into_what_export_shows(app: str, data: st.DataObject) -> None:
    texts = [app]
    spec = merged(app)

    for value in ("staging", "preview"):
        # With a snapshot, as in the export of an applied network, nothing is imported again.
        export = dump(spec).replace("celery: shop", f"celery: shop\n      snapshot: {'a' * 64}")
        texts.append(data.draw(files(recipe_values(spec)["processors"]["web"], value)))
        spec = merged(*texts)

        from_export = merged(export, texts[-1])
        assert effect(spec) == effect(from_export)
