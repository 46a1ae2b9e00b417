"""Graphs for other programs."""

import subprocess
from collections import Counter
from xml.etree import ElementTree

import pytest

from flowctl.features.graph.drawing.exports import document, dot, mermaid
from flowctl.features.graph.drawing.layout import Orient
from flowctl.features.graph.drawing.picture import PictureOptions, draw
from flowctl.features.graph.drawing.svg import svg
from flowctl.features.monitoring.rules.build import Edge, Graph, Vertex
from tests.support.drawings import R1, graph, overlay
from tests.support.needs import need_program

ODD = Graph(
    name='a "shop"',
    vertices=(
        Vertex(name="end", processor="end", rows=("x > y",)),
        Vertex(name="b", processor="b"),
    ),
    edges=(Edge(name="p", source="end", target="b", title='say "hi" | <b>', error=True),),
)


def test_dot_escapes_special_characters() -> None:
    assert dot(ODD).splitlines() == [
        r'digraph "a \"shop\"" {',
        "  rankdir=LR;",
        "  node [shape=box];",
        r'  "end" [label="end\nx > y"];',
        '  "b" [label="b"];',
        r'  "end" -> "b" [label="say \"hi\" | <b>", style=dotted];',
        "}",
    ]


@pytest.mark.slow
def test_graphviz_parses_the_dot_output() -> None:
    need_program("dot")
    for item in (ODD, graph(*R1)):
        plain = subprocess.run(
            ["dot", "-Tplain"],
            input=dot(item), text=True, check=True, timeout=180, capture_output=True,
        ).stdout  # fmt: skip
        kinds = Counter(line.partition(" ")[0] for line in plain.splitlines())
        assert (kinds["node"], kinds["edge"]) == (len(item.vertices), len(item.edges))


def test_mermaid_escapes_special_characters() -> None:
    assert mermaid(ODD).splitlines() == [
        "flowchart LR",
        '  v0["end<br>x #62; y"]',
        '  v1["b"]',
        '  v0 -.->|"say #34;hi#34; #124; #60;b#62;"| v1',
    ]


def test_document_contains_the_metrics() -> None:
    reference = graph(*R1)
    still, live = document(reference), document(reference, overlay(reference))
    assert "live" not in still["edges"][0]
    assert live["edges"][1]["live"]["full_in"] == pytest.approx(8993)
    assert live["edges"][1]["live"]["trend"] == "growing"
    assert live["vertices"][0]["live"]["running"] == 3


@pytest.mark.parametrize("orient", Orient)
@pytest.mark.parametrize("live", [False, True])
def test_svg_is_well_formed_and_whole(orient: Orient, live: bool) -> None:
    reference = graph(*R1, "a<b>c&d")
    drawn = svg(
        draw(reference, PictureOptions(orient=orient, has_numbers=live)), overlay(reference)
    )
    root = ElementTree.fromstring(drawn)
    space = "{http://www.w3.org/2000/svg}"
    assert len(root.findall(f"{space}polyline")) == len(reference.edges)
    assert len(root.findall(f"{space}rect")) == len(reference.vertices) + 1
    words = [word.text for word in root.findall(f"{space}text")]
    assert {vertex.name for vertex in reference.vertices} <= set(words)
