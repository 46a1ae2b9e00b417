"""An application that runs in place is watched together with its editable libraries."""

import sys
from importlib.machinery import PathFinder
from types import SimpleNamespace

from flowctl.portable.applications import discovery
from tests.support.projects import write


def test_a_library_counts_before_a_task_has_imported_it(tmp_path, monkeypatch):
    files = {
        "site-packages/rates-1.dist-info/METADATA": "Name: Tax-Rates\nVersion: 1\n",
        "site-packages/rates-1.dist-info/direct_url.json": '{"dir_info": {"editable": true}}',
        "library/tax_rates/__init__.py": "",
    }
    write(tmp_path, files)

    def find_spec(name, *_):
        return PathFinder.find_spec(name, [str(tmp_path / "library")])

    # As setuptools does it, the library is found by a finder and is not on the import path.
    monkeypatch.setattr(sys, "meta_path", [*sys.meta_path, SimpleNamespace(find_spec=find_spec)])
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    assert str(tmp_path / "library" / "tax_rates") in discovery._outer_code([])
