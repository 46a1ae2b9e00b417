"""How a recipe refines the processors of an application."""

import re

import pytest
from jsonschema import Draft202012Validator

from flowctl.errors import RecipeError
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.limits import Scale
from flowctl.portable.celery.names import receiver_of, shared_sockets
from flowctl.recipe.changes.diff import diff
from flowctl.recipe.changes.renames import renames
from flowctl.recipe.load.applications import Application
from flowctl.recipe.load.dump import document, dump
from flowctl.recipe.load.parse import parse, parse_layers, read_layer
from flowctl.recipe.syntax.schema import describe

SOURCE = "source: {project: ., celery: shop}"
OTHER = {"other-tasks": "other-tasks"}
MAIL = {"shop-mail": {"task": "shop.mail", "rate": "5/s", "every": 60}}
FOUND = {
    "celery": {"concurrency": 4, "sockets": {**OTHER, "shop-add": "shop.add"}},
    "mail": {"scale": {"min": 0, "max": 4}, "sockets": {**OTHER, **MAIL}},
}


def network(text: str, warnings: list[str] | None = None) -> NetworkSpec:
    found = Application(FOUND, {"python": "3.12"}, ([] if warnings is None else warnings).append)
    return parse(f"network: shop\n{text}", folder="/shop", discover=lambda _: found)


def processors(text: str, warnings: list[str] | None = None) -> dict[str, ProcessorSpec]:
    return {item.name: item for item in network(text, warnings).processors}


def test_a_recipe_overrides_single_keys() -> None:
    text = f"""{SOURCE}
env: {{A: a}}
processors:
  mail:
    concurrency: 2
    env: {{B: b}}
    sockets: {{shop.mail: {{limit: {{by: account, concurrency: 1}}, cron: "@daily"}}}}
  audit: {{source: {{code: "def log(x): pass"}}, sockets: {{log: log}}}}
plugs: [celery.shop-add !> audit.log]
"""
    found = processors(text)
    mail, (_, socket) = found["mail"], found["mail"].sockets
    assert (mail.concurrency, mail.scale, mail.env) == (2, None, {"A": "a", "B": "b"})
    assert (mail.source.project, mail.source.celery, mail.python) == ("/shop", "shop", "3.12")
    assert socket.limit and socket.rate and socket.schedule  # noqa: PT018
    assert (socket.task, socket.schedule.cron, socket.schedule.every) == ("shop.mail", "@daily", 0)
    assert found["celery"].concurrency == 4
    assert found["audit"].python == ""
    assert Draft202012Validator(describe()).is_valid(document(f"network: shop\n{SOURCE}\nprocessors: {{mail: {{}}}}"))  # fmt: skip
    assert not Draft202012Validator(describe()).is_valid(document("network: shop\nprocessors: {mail: {}}"))  # fmt: skip


def test_a_processor_that_is_no_queue_stands_for_all() -> None:
    found = processors(f"""processors:
  tasks:
    {SOURCE}
    labels: {{zone: eu}}
    sockets: {{shop.mail: {{fair: {{by: account}}}}}}
  celery: {{scale: {{min: 1, max: 9}}}}
""")
    assert [item.labels for item in found.values()] == [{"zone": "eu"}] * 2
    assert found["mail"].sockets[1].fair
    assert (found["celery"].scale, found["celery"].concurrency) == (Scale(min=1, max=9), 1)


def test_a_queue_with_the_source_passes_on_only_how_the_code_runs() -> None:
    found = processors(f"processors:\n  celery: {{{SOURCE}, env: {{A: a}}, labels: {{zone: eu}}}}")
    assert (found["mail"].env, found["mail"].labels) == ({"A": "a"}, {})
    assert found["celery"].labels == {"zone": "eu"}


def test_an_override_beside_the_source_reaches_the_import_and_all_queues() -> None:
    base = f"network: shop\nenv: {{BANK: live}}\nprocessors: {{tasks: {{{SOURCE}}}}}"
    staging = "processors: {tasks: {env: !override {A: a}}}"
    imported = []

    def discover(importer: ProcessorSpec) -> Application:
        imported.append(importer.env)
        return Application(FOUND, {}, print)

    layers = [read_layer(text, text, "/shop") for text in (base, staging)]
    spec = parse_layers(layers, discover=discover).spec
    assert imported == [{"A": "a"}]
    assert [processor.env for processor in spec.processors] == [{"A": "a"}] * 2


def test_further_queues_and_sockets_are_reported() -> None:
    warnings: list[str] = []
    found = processors(f"{SOURCE}\nprocessors:\n  mial: {{sockets: {{shop.add: {{}}}}}}", warnings)
    assert [socket.task for socket in found["mial"].sockets] == ["other-tasks", "shop.add"]
    assert found["mial"].scale == found["mail"].scale
    assert 'did you mean "mail"?' in warnings[0]
    assert warnings[1].startswith("shop.add is routed to celery")


def protected_sockets(spec: NetworkSpec, key: str) -> set[str]:
    return {
        f"{processor.name}.{socket.name}"
        for processor in spec.processors
        for socket in processor.sockets
        if getattr(socket, key)
    }


def test_protections_hold_in_every_queue_and_only_for_their_tasks() -> None:
    add = "celery: {sockets: {shop.add: {at_most_once: true, hide_input: true}}}"
    mail = "mail: {sockets: {shop.mail: {hide_input: true}}}"
    spec = network(f"{SOURCE}\nprocessors: {{{add}, {mail}}}")
    of_add = {"celery.shop-add", "mail.shop-add"}
    assert protected_sockets(spec, "at_most_once") == of_add
    of_all = {"celery.other-tasks", "mail.other-tasks", "mail.shop-mail"}
    assert protected_sockets(spec, "hide_input") == of_add | of_all
    warnings: list[str] = []
    assert network(dump(spec).replace("network: shop\n", ""), warnings) == spec
    assert warnings == []


def test_a_protected_task_gets_a_socket_in_each_queue_of_a_worker() -> None:
    sockets = {
        "other-tasks": {"task": "other-tasks", "celery_queue": "celery"},
        "other-tasks-bulk": {"task": "other-tasks", "celery_queue": "bulk"},
        "shop-add": {"task": "shop.add", "celery_queue": "celery"},
        "shop-pay": {"task": "shop.pay", "celery_queue": "celery", "at_most_once": True},
    }
    application = Application({"celery": {"sockets": sockets}}, {}, print)
    spec = parse(f"network: shop\n{SOURCE}", folder="/shop", discover=lambda _: application)
    (worker,) = spec.processors
    shared = shared_sockets((f"celery.{s.name}", s.task, s.celery_queue) for s in worker.sockets)
    receivers = {receiver_of(f"{queue}.shop-pay", (), shared) for queue in ("celery", "bulk")}
    assert receivers == protected_sockets(spec, "at_most_once")
    assert receivers == {"celery.shop-pay", "celery.shop-pay-bulk"}
    assert receiver_of("bulk.shop-add", (), shared) == "celery.other-tasks-bulk"

    del sockets["shop-pay"]["at_most_once"]
    after = parse(f"network: shop\n{SOURCE}", folder="/shop", discover=lambda _: application)
    assert renames(diff(spec, after), after) == {"celery.shop-pay-bulk": "celery.shop-pay"}


def test_an_export_is_read_unchanged_with_and_without_the_application() -> None:
    warnings: list[str] = []
    spec = network(f"{SOURCE}\nenv_file: [{{shell: [A, B]}}]\nprocessors: {{bulk: {{}}}}")
    text = dump(spec)
    assert parse(text) == spec
    assert network(text.replace("network: shop\n", ""), warnings) == spec
    assert warnings == []


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (f"{SOURCE}\nprocessors:\n  celery: {{sockets: {{shop.ad: {{}}}}}}", 'no task "shop-ad".*"shop-add"'),
        (f"{SOURCE}\nprocessors:\n  mail: {{type: gate}}", "also the name of a queue"),
        ("source: {project: ., module: shop}", "an application to import"),
        ("source: {project: ., celery: shop, django: shop.settings}", "cannot be combined"),
        (f"{SOURCE}\nenv_file: [{{secret: s}}]", 'either "path" or "shell"'),
    ],
)  # fmt: skip
def test_mistakes_are_named(text: str, problem: str) -> None:
    with pytest.raises(RecipeError) as raised:
        network(text)
    (found,) = raised.value.problems
    assert re.search(problem, str(found))


def test_messages_follow_a_task_to_its_new_queue() -> None:
    before = network(f"{SOURCE}\nprocessors:\n  bulk: {{sockets: {{shop.add: {{}}}}}}")
    after = network(SOURCE)
    assert renames(diff(before, after), after) == {"bulk.shop-add": "celery.shop-add"}


def test_the_python_of_the_import_yields_to_an_image() -> None:
    found = processors(f"{SOURCE}\nprocessors: {{mail: {{container: {{image: shop}}}}}}")
    assert (found["celery"].python, found["mail"].python) == ("3.12", "")


def test_nothing_is_installed_for_the_path_of_an_interpreter() -> None:
    with pytest.raises(RecipeError) as raised:
        network(f"{SOURCE}\nprocessors: {{mail: {{python: /env/bin/python}}}}")
    assert "cannot be installed for /env/bin/python" in raised.value.problems[0].message
