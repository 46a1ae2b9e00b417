"""Makes a Python compile each source text once for all installations of the tests.

Hosts and earlier releases get fresh copies of flowctl and pip, and each would spend seconds on
compiling the same texts. They import this module at their start, through a symbolic link.
"""

import _imp
import marshal
import os
import sys
from importlib.machinery import SourceFileLoader
from importlib.util import source_hash
from pathlib import Path

_FOLDER = Path(__file__).resolve().parents[2] / "build/bytecode" / sys.implementation.cache_tag
_compile = SourceFileLoader.source_to_code


def _source_to_code(loader, data, path, *more, **options):
    if not isinstance(data, bytes) or options or sys.flags.optimize:
        return _compile(loader, data, path, *more, **options)
    file = _FOLDER / source_hash(data).hex()
    try:
        code = marshal.loads(file.read_bytes())
    except OSError:
        code = _compile(loader, data, path, *more)
        try:
            file.parent.mkdir(parents=True, exist_ok=True)
            unfinished = file.with_suffix(f".{os.urandom(8).hex()}")
            unfinished.write_bytes(marshal.dumps(code))
            unfinished.replace(file)
        except OSError:  # another user may not write there
            pass
    _imp._fix_co_filename(code, os.fspath(path))
    return code


SourceFileLoader.source_to_code = _source_to_code
