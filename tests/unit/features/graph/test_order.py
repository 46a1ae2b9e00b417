"""The order inside layers: few crossings, and nothing that jumps."""

import random

from flowctl.features.graph.drawing.layering import build_mesh
from flowctl.features.graph.drawing.order import arrange, crossings


def test_edges_avoid_unnecessary_crossings() -> None:
    mesh = build_mesh([0, 0, 0, 1, 1, 1], [(0, 5), (1, 4), (2, 3)])
    arrange(mesh, {})
    assert crossings(mesh) == 0


def test_previous_order_is_kept_even_if_edges_cross() -> None:
    mesh = build_mesh([0, 0, 1, 1], [(0, 3), (1, 2)])
    arrange(mesh, {0: 0.0, 1: 9.0, 2: 0.0, 3: 9.0})
    assert mesh.layers == [[0, 1], [2, 3]]


def test_new_vertex_is_placed_between_existing_ones() -> None:
    mesh = build_mesh([0, 0, 1, 1, 1], [(0, 2), (1, 3), (0, 4)])
    arrange(mesh, {0: 0.0, 1: 9.0, 2: 0.0, 3: 9.0})
    assert mesh.layers[1] == [2, 4, 3]


def test_a_tree_is_drawn_without_crossings() -> None:
    rng = random.Random(3)
    pairs, layer = [], [0]
    for number in range(1, 60):
        parent = rng.randrange(max(0, number - 8), number)
        pairs.append((parent, number))
        layer.append(layer[parent] + 1)
    mesh = build_mesh(layer, pairs)
    arrange(mesh, {})
    assert crossings(mesh) == 0
