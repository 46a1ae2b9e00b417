"""Later files refine earlier ones, and variables come from outside."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft202012Validator

from flowctl.errors import RecipeError
from flowctl.recipe.load.dump import document, recipe_values
from flowctl.recipe.load.layers import by_network
from flowctl.recipe.load.parse import Parsed, parse, parse_layers, read_layer
from flowctl.recipe.load.read import plain_value
from flowctl.recipe.load.variables import Outside
from flowctl.recipe.syntax import editor_schema

ROOT = Path(__file__).parents[3]

BASE = """
network: shop
variables: {host: dev, url: "http://${host}/pay"}
env_file: .env
processors:
  price:
    source: {project: ., module: shop}
    cpus: 2
    retry: {max: 5, backoff: 2s, on: [OSError, KeyError]}
    env: {URL: "${url}", KEY: test, DEBUG: 1}
    container: {image: "shop:1", volumes: ["/a:/a"]}
    sockets:
      total: compute
      report: {cron: "@daily", timezone: Europe/Berlin, payload: {a: 1, b: 2}}
  mail:
    source: {git: "https://127.0.0.1/m.git", commit: "1234567890123456789012345678901234567890", module: m}
    scale: {min: 1, max: 4}
    rate: {calls: 5, per: 1m, scope: worker}
    sockets: {send: }
plugs:
  - price.total -> mail.send
  - {from: price.report, to: mail.send, name: daily}
"""
FIRST, DAILY = "price.total -> mail.send", {"from": "price.report", "to": "mail.send", "name": "daily"}  # fmt: skip


def merge(*texts: str, given: Mapping[str, str] = {}, shell: Mapping[str, str] = {}) -> Parsed:
    layers = [
        read_layer(text, f"{number}.yaml", "/shop/live" if number else "/shop")
        for number, text in enumerate(texts)
    ]
    return parse_layers(layers, Outside(given, shell))


def value_at(parsed: Parsed, path: str) -> Any:
    value: Any = recipe_values(parsed.spec)
    for key in path.split("."):
        value = (value["processors"] if key in ("price", "mail") else value).get(key)
    return value


def problems(*texts: str, **outside: Mapping[str, str]) -> list[str]:
    with pytest.raises(RecipeError) as caught:
        merge(*texts, **outside)
    return [f"{problem.source}:{problem}" for problem in caught.value.problems]


REFINEMENTS = [
    ("price: {concurrency: 8}", "price.concurrency", 8),
    ("price: {concurrency: 8}", "price.retry.max", 5),
    ("price: ", "price.concurrency", 2),
    ("price: {retry: 1}", "price.retry", {"max": 1, "backoff": "2s", "on": ["OSError", "KeyError"]}),
    ("price: {retry: {on: [OSError]}}", "price.retry.on", ["OSError"]),
    ("price: {retry: !override 1}", "price.retry", 1),
    ("price: {retry: !reset }", "price.retry", None),
    ("price: {container: 'shop:2'}", "price.container", {"image": "shop:2", "volumes": ["/a:/a"]}),
    ("price: {env: {KEY: {secret: key}, DEBUG: !reset null}}", "price.env", {"KEY": {"secret": "key"}, "URL": "http://dev/pay"}),
    ("price: {env: !override {A: b}}", "price.env", {"A": "b"}),
    ("price: {sockets: {total: {timeout: 3s}}}", "price.sockets.total", {"task": "compute", "timeout": "3s"}),
    ("price: {sockets: {report: {payload: {a: 3}}}}", "price.sockets.report.payload", {"a": 3}),
    ("price: {sockets: {report: {payload: null}}}", "price.sockets.report.payload", None),
    ("price: {sockets: {report: {at: '2030-01-01T00:00:00Z'}}}", "price.sockets.report.cron", None),
    ("price: {sockets: {report: {cron: !reset }}}", "price.sockets.report", "report"),
    ("price: {source: {path: src}}", "price.source", {"project": "/shop", "path": "src", "module": "shop"}),
    ("price: {source: {code: 'def compute(x): pass\n\n\n  def report(x): pass'}}", "price.source.project", None),
    ("price: {source: {project: ../other}}", "price.source.project", "/shop/other"),
    ("mail: {source: !override {path: ., module: m}, requirements: [./lib]}", "mail.requirements", ["/shop/live/lib"]),
    ("mail: {requirements: [./lib]}", "mail.requirements", ["./lib"]),
    ("mail: {source: {ref: v2}}", "mail.source", {"git": "https://127.0.0.1/m.git", "ref": "v2", "module": "m"}),
    ("mail: {concurrency: 9}", "mail.scale", None),
    ("mail: {scale: {max: 9}}", "mail.scale", {"min": 1, "max": 9}),
    ("mail: {rate: 9/s}", "mail.rate", {"calls": 9, "scope": "worker"}),
    ("mail: &big {timeout: 9s}, price: {<<: *big}", "price.timeout", "9s"),
]  # fmt: skip
TOP_LEVEL = [
    ("plugs: [price.total !> mail.send]", "plugs", [DAILY, "price.total !> mail.send", FIRST]),
    ("plugs: [price.total->mail.send]", "plugs", [DAILY, FIRST]),
    ("plugs: [!reset price.total -> mail.send]", "plugs", [DAILY]),
    ("plugs: [!reset price.report -> mail.send]", "plugs", [FIRST]),
    ("plugs: [{name: daily, delay: 5s}]", "plugs", [DAILY | {"delay": "5s"}, FIRST]),
    ("plugs: !override [price.total -> mail.send]", "plugs", [FIRST]),
    ("plugs: !reset\nprocessors:\n  mail: !reset", "mail", None),
    ("variables: {zone: eu, host: 'live.${zone}'}", "price.env.URL", "http://live.eu/pay"),
    ("env_file: [!reset ../.env]", "price.env_file", None),
    ("env_file: !override .env", "price.env_file", [{"path": "/shop/live/.env", "secret": "env-file-live"}]),
    ("env_file: [.env]", "price.env_file", [{"path": "/shop/.env", "secret": "env-file"}, {"path": "/shop/live/.env", "secret": "env-file-live"}]),
]  # fmt: skip
CASES = [*((f"processors: {{{text}}}", *rest) for text, *rest in REFINEMENTS), *TOP_LEVEL]


@pytest.mark.parametrize(("later", "path", "expected"), CASES)
@pytest.mark.slow
def test_a_later_file_refines_the_earlier_one(later: str, path: str, expected: object) -> None:
    assert value_at(merge(BASE, later), path) == expected


def test_a_file_merged_with_itself_stays_the_same() -> None:
    layer = read_layer(BASE, "0.yaml", "/shop")
    assert parse_layers([layer, layer]).spec == parse(BASE, folder="/shop")


def test_a_third_file_removes_what_two_others_have_set() -> None:
    second = "processors: {price: {env: {KEY: two, MORE: two}}}"
    third = "processors: {price: {env: {KEY: !reset , MORE: !reset , URL: !reset }}}"
    assert value_at(merge(BASE, second, third), "price.env") == {"DEBUG": "1"}


LIVE = BASE + "env: {BANK: live, ZONE: eu}\n"


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        (["processors: {mail: {env: !override {A: a}}}"], {"A": "a"}),
        (["processors: {mail: {env: {BANK: !reset }}}"], {"ZONE": "eu"}),
        (["env: {ZONE: us}\nprocessors: {mail: {env: !override {A: a}}}"], {"ZONE": "us", "A": "a"}),
        (["processors: {mail: {env: !reset }}", "env: {BANK: test}"], {"BANK": "test"}),
        (["processors: {mail: {env: {ZONE: !reset }}}", "env: !override {A: a}"], {"A": "a"}),
        (["processors: {price: {env: !reset }}"], {"BANK": "live", "ZONE": "eu"}),
        (["env: {BANK: test}"], {"BANK": "test", "ZONE": "eu"}),
    ],
)  # fmt: skip
def test_a_processor_drops_only_what_it_inherits_from_earlier_files(
    later: list[str], expected: dict[str, str]
) -> None:
    assert value_at(merge(LIVE, *later), "mail.env") == expected


def test_an_override_at_the_top_level_that_replaces_nothing_is_refused() -> None:
    later = "env: !override {KEY: other}"
    with pytest.raises(RecipeError) as error:
        merge(BASE, later)
    (problem,) = error.value.problems
    assert problem.message.startswith("!override at the top level replaces nothing, and price")
    assert (problem.source, problem.line) == ("1.yaml", 1)

    assert value_at(merge(LIVE, later), "mail.env") == {"KEY": "other"}
    own = later + "\nprocessors: {price: {env: !override {A: a}}}"
    assert value_at(merge(BASE, own), "price.env") == {"A": "a", "KEY": "other"}


def test_a_further_entry_with_shell_leaves_the_secret_of_the_first() -> None:
    first = "processors: {mail: {env_file: !override [{shell: [KEY]}]}}"
    second = "env_file: !override [{shell: [URL]}]"
    (before,) = value_at(merge(BASE, first), "mail.env_file")
    added, after = value_at(merge(BASE, first, second), "mail.env_file")
    assert before == after == {"shell": ["KEY"], "secret": "shell-variables"}
    assert added == {"shell": ["URL"], "secret": "shell-variables-79ac0454"}


def test_an_entry_with_shell_is_removed_from_any_folder() -> None:
    base = BASE.replace("env_file: .env", "env_file: [{shell: [KEY]}]")
    assert value_at(merge(base, "env_file: [!reset {shell: [KEY]}]"), "mail.env_file") is None


def test_problems_name_the_file_and_line_of_their_value() -> None:
    broken = BASE.replace("backoff: 2s", "backoff: soon")
    later = (
        "processors:\n  price:\n    retry: 1\n    concurrency: many\nplugs: [mail.send -> price.no]"
    )
    assert [text.partition(": ")[0] for text in problems(broken, later)] == [
        "0.yaml:9:30",
        "1.yaml:4:18",
        "1.yaml:5:9",
    ]


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        ("processors: {prize: {concurrency: 2}}", 'with a source (did you mean "price"?)'),
        ("processors: {prize: !reset }", 'nothing to remove (did you mean "price"?)'),
        ("processors: {price: {timeout: !reset }}", "nothing to remove"),
        ("strategy: !reset", "nothing to remove"),
        ("processors: {mail: {env_file: [!reset .env]}}", "nothing to remove"),
        ("{env: {A: a}, processors: {mail: {env: {A: !reset }}}}", "nothing to remove"),
        ("plugs: [!reset mail.send -> price.total]", "nothing to remove"),
        ("processors: {price: {concurrency: }}", "does not remove the earlier one (write !reset)"),
        ("processors: {price: {env: {KEY: }}}", "does not remove the earlier one"),
        ("processors: {price: null}", "does not remove the earlier one (write !reset)"),
        ("processors: {price: {retry: lots}}", "expected a number of retries"),
        ("processors: {price: {container: 'shop:${TAG}'}}", "${TAG} is not defined"),
        ("variables: {host: '${url}'}", "variables use each other"),
        ("plugs: {a: b}", "expected a list"),
        ("env_file: {a: b}", "expected a list"),
    ],
)
def test_mistakes_of_a_later_file_are_refused(later: str, expected: str) -> None:
    (problem,) = problems(BASE, later)
    assert expected in problem
    assert problem.startswith("1.yaml:1:") or "each other" in problem


def test_files_belong_to_the_network_that_they_name_or_follow() -> None:
    def grouped(*places: list[str]) -> list[list[str]]:
        layers = [[read_layer(text, text, "") for text in texts] for texts in places]
        return [[layer.text for layer in group] for group in by_network(layers, Outside())]

    a, b, more = "network: a", "network: b", "description: ann"
    assert grouped([a], [b], [more], [a]) == [[a, a], [b, more]]
    assert grouped([a, more]) == [[a], [more]]  # in a folder
    named = "network: ${n}\nvariables: {n: a}"
    assert grouped([named], [a], ["network: ${n}"]) == [[named, a, "network: ${n}"]]
    with pytest.raises(RecipeError) as caught:
        grouped([a, b], [more])
    assert caught.value.problems[0].remedy.endswith("refines: a, b")


OUTSIDE = """
network: shop
variables:
  tag: {shell: TAG}
  size: {shell: SIZE, default: 2}
  image: shop:${tag}
processors:
  price:
    source: {code: "def f(x): return '${HOME}'"}
    concurrency: ${size}
    env: {IMAGE: "${image}", TAG: "${tag}"}
    sockets: {f: {every: 1h, payload: "${tag}"}}
"""


@pytest.mark.parametrize(
    ("given", "shell", "tag", "size"),
    [
        ({}, {"TAG": "1.10", "HOME": "/root"}, "1.10", 2),
        ({}, {"TAG": "007", "SIZE": ""}, "007", 2),
        ({"tag": "null"}, {"TAG": "v1", "SIZE": "8"}, "null", 8),
        ({"tag": "${size}: {a", "size": "3"}, {"SIZE": "8"}, "${size}: {a", 3),
    ],
)
def test_values_from_outside_are_taken_as_they_are(
    given: dict[str, str], shell: dict[str, str], tag: str, size: int
) -> None:
    parsed = merge(OUTSIDE, given=given, shell=shell)
    assert value_at(parsed, "price.env") == {"IMAGE": f"shop:{tag}", "TAG": tag}
    assert value_at(parsed, "price.sockets.f.payload") == tag
    assert value_at(parsed, "price.concurrency") == size
    assert "${HOME}" in value_at(parsed, "price.source.code")
    assert not parsed.undefined


@pytest.mark.parametrize("outside", [{}, {"shell": {"TAG": ""}}, {"given": {"tag": ""}}])
def test_a_required_variable_needs_a_value(outside: dict[str, dict[str, str]]) -> None:
    (problem,) = problems(OUTSIDE, **outside)
    assert problem == (
        ":4:3: variables.tag: this variable is required, but is unset or empty "
        "(set TAG in the shell, or pass --var tag=VALUE)"
    )


@pytest.mark.parametrize("declaration", ["{shell: OTHER}", "{shell: SIZE}", "{}"])
def test_a_required_variable_inherits_no_default(declaration: str) -> None:
    (problem,) = problems(OUTSIDE, f"variables: {{size: {declaration}}}", shell={"TAG": "v1"})
    assert "variables.size: this variable is required" in problem


@pytest.mark.parametrize(("declaration", "size"), [("{default: 3}", 8), ("{shell: !reset }", 2)])
def test_a_later_file_refines_an_optional_variable(declaration: str, size: int) -> None:
    later = f"variables: {{size: {declaration}}}"
    parsed = merge(OUTSIDE, later, shell={"TAG": "v1", "SIZE": "8"})
    assert value_at(parsed, "price.concurrency") == size


@pytest.mark.parametrize(
    ("variables", "value", "result", "warning"),
    [
        ("{API_ULR: a}", "${API_URL}", "${API_URL}", '0.yaml:3: ${API_URL} is not defined, and stays as text; did you mean "API_ULR"?'),
        ("{a: 'x${B}'}", "${a}", "x${B}", "pass --var B=VALUE"),
        ("{a: '${b}', b: c}", "${a}", "${b}", "${b} is used before its definition"),
        ("{}", "${TAG:-latest}", "${TAG:-latest}", "`TAG: {shell: TAG, default: VALUE}`"),
        ("{USER: '${USER}'}", "hello ${USER}", "hello ${USER}", ""),
        ("{price: 5}", "$${price} $HOME", "$5 $HOME", ""),
        ("{a: {default: ''}}", "x${a}", "x", ""),
    ],
)  # fmt: skip
def test_an_undefined_variable_stays_as_text(
    variables: str, value: str, result: str, warning: str
) -> None:
    processor = f"{{source: {{command: 'sh -c ${{X}}'}}, env: {{A: '{value}'}}}}"
    parsed = merge(f"network: shop\nvariables: {variables}\nprocessors: {{price: {processor}}}")
    assert value_at(parsed, "price.env.A") == result
    assert [warning in text for text in parsed.undefined.values()] == [True] * bool(warning)


def test_a_variable_in_an_overridden_value_is_not_undefined() -> None:
    base = BASE.replace("KEY: test", "KEY: '${KEY}'")
    assert merge(base).undefined
    assert not merge(base, "processors: {price: {env: {KEY: live}}}").undefined


WHOLE = Draft202012Validator(editor_schema.of_recipes())
PARTIAL = Draft202012Validator(editor_schema.of_refinements())


@pytest.mark.slow
def test_the_schemas_accept_valid_files() -> None:
    for validator in (WHOLE, PARTIAL):
        validator.check_schema(validator.schema)
        for text in (
            BASE,
            OUTSIDE,
            *map(Path.read_text, ROOT.glob("flowctl/recipe/library/*.yaml")),
        ):
            validator.validate(document(text))
    for later, *_ in CASES:
        PARTIAL.validate(plain_value(read_layer(later, "", "").document))


@pytest.mark.parametrize(
    "keys",
    ["concurency: 2", "concurrency: many", "retry: {maks: 1}", "source: {gti: a}", "track: [a]"],
)
def test_the_schemas_refuse_invalid_files(keys: str) -> None:
    whole = {"network": "a", "processors": {"p": {"type": "gate"}}}
    assert WHOLE.is_valid(whole)
    wrong = whole | {"processors": {"p": {"type": "gate", **document(keys)}}}
    assert not WHOLE.is_valid(wrong)
    assert not PARTIAL.is_valid(wrong)
    assert not WHOLE.is_valid({"processors": {"p": {"concurrency": 2}}})
