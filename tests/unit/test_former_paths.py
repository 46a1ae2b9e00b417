"""The modules of `flowctl.portable` keep the paths that they had in 0.5.0."""

import importlib

import pytest

from flowctl.portable.former_paths import PRESENT


@pytest.mark.parametrize("former", PRESENT)
def test_both_paths_lead_to_one_module(former):
    module = importlib.import_module(former)
    assert module is importlib.import_module(PRESENT[former])
    assert module.__spec__.name == PRESENT[former]
