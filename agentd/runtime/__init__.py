"""The executor: runs the functions of one processor, on the interpreter of that processor.

A worker starts `executor.py` in this folder as a program and exchanges frames with it over a
socketpair. The folder is self-contained: it imports only the standard library, runs on Python 3.11
and later, and needs no write access, so users' environments do not need flowctl.

By default one call runs at a time, in the main thread. Its outcome is sent before the next call
starts, so a crash of the next call cannot lose it. `many_calls.py` runs several at once.
"""
