"""The features beside the engine, each with its own rules, storage, services and interfaces.

The engine imports none of them. Keep each `__init__.py` free of imports of its modules: commands
must start fast.
"""
