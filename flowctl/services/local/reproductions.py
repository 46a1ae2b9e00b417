"""Writes a failed call as a pytest case for the fixture `local_flow`.

All that comes from records enters the source through `repr`, so it remains text.
"""

import json
import os
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from pprint import pformat

from flowctl.base import decoding
from flowctl.base.config.paths import expand
from flowctl.base.text.environments import original_of
from flowctl.base.text.formatting import one_line, printable
from flowctl.errors import InvalidInput, Refused
from flowctl.model.addresses import address_of
from flowctl.model.calls.causes import Explanation
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import JSON, Value
from flowctl.portable.formats.references import full_size
from flowctl.recipe.load.layer_names import split_layer_names
from flowctl.services.control import Control
from flowctl.services.values.payloads import self_contained
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.repairs import repeating

MOST_BYTES = 4 << 20
"""Of an input in a test, with its large values."""
_DEEPEST = 50
"""Levels of a Python literal; the parser refuses 200."""
_APPLICATION = r"--(celery|django) .+|[\w./]+:\w+"
_SOURCE = '''\
"""A recorded call that failed; written by `flowctl errors explain --test`."""

{imports}# Call {call} raised {error}
# {summary}
INPUT = {value}


{test}'''
_TEST = """\
def test_{name}(local_flow):
    local_flow.load({recipe}, isolated=True)
    local_flow.send({socket!r}, INPUT{named}).result()
"""
_CRASH_TEST = """\
def call():
    with LocalFlow() as local_flow:
        local_flow.load({recipe}, isolated=True)
        local_flow.send({socket!r}, INPUT{named}).result()


def test_{name}():
    # The call ended its process, which must not be that of pytest.
    process = multiprocessing.get_context("fork").Process(target=call)
    process.start()
    process.join()
    assert process.exitcode == 0
"""


def write_test(
    control: Control, explained: Sequence[Explanation], location: str, recipe: str = ""
) -> str:
    """Write the example of an error into a new file, and return a message.

    Errors caused by inputs come first.

    `recipe` is what the test loads; by default what the network was applied from.

    Raises:
        Refused: the file exists, or no failed call has an input that fits.
        InvalidInput: the file cannot be written, or the recipe is not found.
        StateDenied: the account may not read inputs.
    """
    file = expand(location)
    if file.suffix != ".py":
        raise InvalidInput(
            f'"{location}" is not a Python file', remedy="use a name such as test_price.py"
        )

    usable = [explanation for explanation in explained if explanation.example]
    if not usable:
        raise Refused(
            "no test was written: no failed call has an input that you can read",
            remedy="`flowctl errors show CALL` shows what is on record",
        )

    explanation = max(usable, key=_is_caused_by_input)
    call = control.store.traffic.calls.get(explanation.example)
    network, socket = renamed_queues.present_sockets(control, [call])[call.id]
    control.store.flows.socket(socket, network)

    given = repeating.read_input(control, call)
    if full_size(given.body) > MOST_BYTES:
        raise Refused(
            f"the input of {call.id} is over the limit of {MOST_BYTES >> 20} MiB for a test",
            remedy=f"flowctl try RECIPE --from {call.id} runs it",
        )

    locations = split_layer_names(recipe or control.store.flows.network(network).recipe)
    loaded = [_recipe(merged, network, file) for merged in locations]
    original = original_of(network) if control.store.environments.of(network) else network
    address = address_of(original, socket)  # the test loads no copy
    _create(file, source(explanation, address, self_contained(control, given), *loaded))

    doubt = (
        "" if _is_caused_by_input(explanation) else "; no input stands out, so the test may pass"
    )
    error = printable(f"{explanation.type} in {socket}")
    return (
        f"wrote {file} with the real input of call {call.id} ({error}){doubt}\n"
        f"run it: pytest {shlex.quote(str(file))}"
    )


def _is_caused_by_input(explanation: Explanation) -> bool:
    """Return whether the first cause of an error is about the input.

    Then a test probably repeats the error.
    """
    return any(
        part.subject == "input" for cause in explanation.causes[:1] for part in cause.conditions
    )


def source(explanation: Explanation, socket: str, given: Value, *locations: str | Path) -> str:
    """Return the source of a test; a `Path` of a recipe is relative to the folder of the test."""
    value = _literal(given)
    is_file = any(isinstance(location, Path) for location in locations)
    recipe = ", ".join(
        f"Path(__file__).parent / {str(location)!r}"
        if isinstance(location, Path)
        else repr(location)
        for location in locations
    )

    is_crash = explanation.type == "killed"
    imports = ""
    if value.startswith("json."):
        imports += "import json\n"
    if is_crash:
        imports += "import multiprocessing\n"
    if is_file:
        imports += "from pathlib import Path\n"
    if is_crash:
        imports += "\nfrom flowctl import LocalFlow\n"

    test = (_CRASH_TEST if is_crash else _TEST).format(
        name=re.sub(
            r"[^a-z0-9]+", "_", f"{explanation.socket} raises no {explanation.type}".lower()
        ),
        recipe=f"[{recipe}]" if locations[1:] else recipe,
        socket=socket,
        named=", named=True" if given.content_type == ARGUMENTS else "",
    )

    return _SOURCE.format(
        imports=imports + "\n" if imports else "",
        call=printable(explanation.example),
        error=repr(one_line(f"{explanation.type}: {explanation.error}", 200)),
        summary=printable(explanation.summary),
        value=value,
        test=test,
    )


def _literal(given: Value) -> str:
    if given.content_type.startswith("text/"):
        return repr(given.body.decode(errors="replace"))
    if given.content_type not in (JSON, ARGUMENTS):
        return repr(given.body)
    if decoding.depth(given.body, above=_DEEPEST) > _DEEPEST:
        return f"json.loads({given.body!r})"
    try:
        value = json.loads(given.body)
        json.dumps(value, allow_nan=False)
    except ValueError as error:
        raise Refused(f"no test was written: the input is not valid JSON: {error}") from error
    return pformat(value, width=90, sort_dicts=False).replace("\n", "\n" + " " * len("INPUT = "))


def _recipe(location: str, network: str, test: Path) -> str | Path:
    """Return an application as it is named, or the path of a recipe from the folder of the test."""
    candidates = [expand(location), Path(Path(location).name)] if location else []
    for file in candidates:
        if os.path.exists(file):  # noqa: PTH110 - also False for a name that is too long
            return Path(os.path.relpath(file.resolve(), test.resolve().parent))
    if re.fullmatch(_APPLICATION, location):
        return location
    raise InvalidInput(
        f"no test was written: the recipe of {network} is not "
        f"found{location and f' at {printable(location)}'}",
        remedy=f"name it with --recipe; `flowctl export {network}` prints one",
    )


def _create(file: Path, text: str) -> None:
    try:
        if not file.parent.exists():
            file.parent.mkdir(parents=True)
        with file.open("x", encoding="utf-8") as stream:
            stream.write(text)
    except FileExistsError as error:
        raise Refused(f"{file} exists already", remedy="choose another name") from error
    except OSError as error:
        raise InvalidInput(f"cannot write {file}: {error.strerror}") from error
