"""Text encodings, CSV, JSON and HTTP for flowctl, data processors and the entries of the library.

Executors import this package where flowctl is not installed, also in containers. So it uses only the
standard library, runs on Python 3.8, and raises built-in exceptions or their subclasses.

Entries that were inserted into networks keep their code: what any version of an entry calls must remain.
"""
