"""Which edges are turned, and in which layer vertices stand."""

from flowctl.features.graph.drawing.layering import build_mesh, edges_to_reverse, layers_of


def test_edge_back_to_the_source_is_reversed() -> None:
    assert edges_to_reverse(3, [(0, 1), (1, 2), (2, 0)], set()) == {2}


def test_declared_cycle_edge_is_reversed_first() -> None:
    assert edges_to_reverse(3, [(1, 2), (2, 0), (0, 1)], {1}) == {1}


def test_declared_cycle_edge_without_a_cycle_is_not_reversed() -> None:
    assert edges_to_reverse(2, [(0, 1)], {0}) == set()


def test_one_of_two_opposite_edges_is_reversed() -> None:
    assert edges_to_reverse(2, [(0, 1), (1, 0)], set()) == {1}


def test_a_long_chain_needs_no_deep_stack() -> None:
    chain = [(n, n + 1) for n in range(5000)]
    assert edges_to_reverse(5001, chain, set()) == set()
    assert layers_of(5001, chain)[-1] == 5000


def test_source_is_placed_beside_its_first_consumer() -> None:
    assert layers_of(5, [(0, 1), (1, 2), (2, 3), (4, 3)]) == [0, 1, 2, 3, 2]


def test_an_edge_is_cut_into_segments_of_one_layer() -> None:
    mesh = build_mesh([0, 1, 2], [(0, 1), (1, 2), (0, 2)])
    assert [len(chain) for chain in mesh.chains] == [1, 1, 2]
    assert mesh.layers == [[0], [1, 3], [2]]
    assert (mesh.upper[mesh.chains[2][1]], mesh.lower[mesh.chains[2][1]]) == (3, 2)
